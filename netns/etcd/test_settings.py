"""The start guard's list of harmful settings, compared with the real etcd."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from keel.mesh.etcdconf import EtcdSettings, RecordState, render_env
from keel.spec.etcd_overrides import HARM
from netns.etcd.cluster import TOKEN, Network, address, binary
from netns.images import image, sources
from netns.machines.process import SHORT_PATIENCE_SECONDS

HARMLESS = sources.CHECKOUT / "tests/spec/harmless-etcd-settings.txt"


def settings_of(program: Path) -> set[str]:
    done = subprocess.run([program, "--help"], capture_output=True, text=True, check=False)
    flags = re.findall(r"(?m)^ +--([a-z0-9-]+)", done.stdout + done.stderr)
    return {"ETCD_" + flag.upper().replace("-", "_") for flag in flags}


def test_every_setting_of_etcd_is_classified(tmp_path: Path) -> None:
    (package,) = (image.layer("newer") / "repo").glob("etcd-server_*.deb")
    subprocess.run(["dpkg-deb", "-x", package, tmp_path], check=True)
    own = EtcdSettings(address=address("a"), members=(), state=RecordState.NEW, token=TOKEN)
    known = re.findall(r"(?m)^ETCD_\w+", render_env(own).decode() + HARMLESS.read_text())
    for program in (binary(), tmp_path / "usr/bin/etcd"):
        settings = settings_of(program)
        assert "ETCD_DATA_DIR" in settings
        assert settings - {*HARM, *known} == set()


@pytest.mark.parametrize(
    ("flag", "reason"),
    [
        ("--cipher-suites=TLS_AES_128_GCM_SHA256", "cipher suites cannot be configured"),
        ("--tls-max-version=TLS1.2", "is greater than max version"),
        ("--peer-cert-allowed-cn=x", "mutually exclusive"),
        ("--discovery-srv=invalid", "multiple discovery or bootstrap flags"),
        ("--snapshot-count=5", "conflicting environment variable"),
    ],
)
def test_etcd_does_not_start_with_a_setting_that_conflicts_with_keels_settings(
    network: Network, tmp_path: Path, flag: str, reason: str
) -> None:
    member = network.member("a")
    member.program = tmp_path / "etcd-with-flag"
    member.program.write_text(f"#!/bin/sh\nexec {binary()} {flag}\n")
    member.program.chmod(0o755)
    member.start("a")
    assert member.process is not None
    assert member.process.wait(SHORT_PATIENCE_SECONDS) != 0
    assert reason in member.log.read_text()
