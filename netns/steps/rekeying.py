"""Rotates WireGuard keys on appliances, and checks that etcd keeps its leader."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

ROTATE = ["keel", "mesh", "rotate-key"]
INTERRUPT = Path(inside.__file__).parent / "interrupt_rekey.py"
STEPS = ("stored", "announced", "signed", "pushing", "pushed", "switched", "confirmed")
"""The steps at which netns/inside/interrupt_rekey.py can interrupt the command."""
NEXT_KEY = "/var/lib/keel/mesh/wireguard-next.key"


def rotate(lab: Lab, report: Report, name: Name, everyone: Sequence[Name]) -> None:
    with same_leader(lab, report, everyone), new_key(lab, report, name, everyone):
        lab.exec(name, ROTATE, timeout=PATIENCE_SECONDS)


def kill_at(lab: Lab, report: Report, step: str, name: Name, everyone: Sequence[Name]) -> None:
    """Kill the command at this step. No further command is typed, so a sync must take over."""
    with same_leader(lab, report, everyone), new_key(lab, report, name, everyone):
        status = lab.exec(name, interrupted(step, "kill"), timeout=PATIENCE_SECONDS).stdout
        report.expect(int(status) == -signal.SIGKILL, f"{name}: killed at the step `{step}`")


def interrupted(step: str, action: str) -> list[str]:
    return ["python3", "-c", INTERRUPT.read_text(), step, action]


@contextmanager
def new_key(lab: Lab, report: Report, name: Name, everyone: Sequence[Name]) -> Iterator[None]:
    """Check that the body replaces the member's key, and that no file keeps the old key."""
    old = wg(lab, name, "public-key")
    lab.exec(name, ["sh", "-c", "umask 077; wg show keel0 private-key >/dev/shm/old-key"])
    yield
    lab.wait(partial(is_finished, lab, name), PATIENCE_SECONDS, f"the rotation on {name} to end")
    new = wg(lab, name, "public-key")
    peers = [wg(lab, other, "peers").split() for other in everyone if other != name]
    is_replaced = all(new in keys and old not in keys for keys in peers)
    report.expect(is_replaced, f"every member has only the new key of {name}")
    search = ["grep", "-rlFf", "/dev/shm/old-key", "/var/lib/keel", "/run/keel", "/etc/keel"]
    files = lab.exec(name, search, check=False).stdout.split()
    report.expect(not files, f"no file on {name} has the old private key: {files}")


@contextmanager
def same_leader(lab: Lab, report: Report, everyone: Sequence[Name]) -> Iterator[None]:
    """Check that no election takes place during the body, or as a consequence of it."""
    before = leadership(lab, everyone[0])
    yield
    for name in everyone:
        etcdcluster.wait_for_write(lab, name, "rekey", name, PATIENCE_SECONDS)
    after = {leadership(lab, name) for name in everyone}
    report.expect(after == {before}, f"etcd has the same leader and term: {before}, {after}")


def expect_healthy(lab: Lab, report: Report, everyone: Sequence[Name]) -> None:
    mesh.wait_until_whole(lab, everyone)
    codes = {one["code"] for name in everyone for one in mesh.status(lab, name)["warnings"]}
    unwanted = codes & {"key-rotation-open", "clone", "wireguard-key-twice", "interface-changed"}
    report.expect(not unwanted, f"all members are up, with no warning about keys: {codes}")


def leadership(lab: Lab, name: Name) -> tuple[int, int]:
    status = etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]
    return status.get("leader", 0), status["raftTerm"]


def is_finished(lab: Lab, name: Name) -> bool:
    return lab.exec(name, ["test", "-e", NEXT_KEY], check=False).returncode != 0


def wg(lab: Lab, name: Name, field: str) -> str:
    return lab.exec(name, ["wg", "show", "keel0", field]).stdout.strip()
