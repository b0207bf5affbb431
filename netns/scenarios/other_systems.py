"""Debian 12, 13 and testing form one cluster. The manual's commands have installed keel: with pip
on Debian 12, which is signer and relay, and from packages built without the lab on testing."""

from __future__ import annotations

import re
import shutil
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from netns.images import systems
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Mode, Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh, tunnels

A, B, C = EVERYONE = names(3)

NAME = "other_systems"
LINK = "5ms,0ms,0%"
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}

VERSIONS = "cat /etc/debian_version; python3 --version; etcd --version | head -n 1"
RELEASES = {A: r"12\.", B: r"13\.", C: r"\w+/sid"}
HELP = "keel --help; keel mesh status --help; keel mesh doctor --help"


def run(lab: Lab, report: Report) -> None:
    reinstall(lab, A, systems.debian_12())
    reinstall(lab, C, systems.debian_testing())
    for name in EVERYONE:
        expect_installation(lab, report, name)
    found = tunnels.join_through_first(lab, EVERYONE)
    found.expect_path(report, B, C, A)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "formed")
    for step in ("start", "drop-old"):
        etcdcluster.rotate(lab, A, step, "--follow")
    for name in (A, C):
        lab.reboot(name)
        etcdcluster.wait_for_voters(lab, EVERYONE)
    mesh.wait_until_whole(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "rebooted")
    for name in EVERYONE:
        lab.exec(name, ["keel", "mesh", "etcd", "backup", "now"])
        lab.wait(partial(is_well, lab, name), PATIENCE_SECONDS, f"{name} to have no warning")
        failed = lab.machine(name).failed_units()
        report.expect(not failed, f"{name} has a snapshot, no warning and no failed unit {failed}")


def reinstall(lab: Lab, name: Name, layers: Sequence[Path]) -> None:
    """Boot an appliance from another image. The lab adds no settings to keel's spec."""
    lab.kill(name)
    machine = lab.machine(name)
    machine.unmount()
    shutil.rmtree(machine.disk / "upper")
    machine.create(layers, Mode.CLOUD_ADVANCED, packaged_spec=True)
    lab.start(name)


def expect_installation(lab: Lab, report: Report, name: Name) -> None:
    versions = ", ".join(lab.exec(name, ["sh", "-ec", VERSIONS]).stdout.splitlines())
    report.expect(bool(re.match(RELEASES[name], versions)), f"{name} runs Debian {versions}")
    lab.exec(name, ["keel", "spec", "check"])
    pages = re.findall(r"\S+\.md", lab.exec(name, ["sh", "-ec", HELP]).stdout)
    exist = lab.exec(name, ["stat", *pages], check=False).returncode == 0
    report.expect(exist, f"{name} has the pages that --help names: {', '.join(pages)}")


def is_well(lab: Lab, name: Name) -> bool:
    return not hints.codes(lab, name)
