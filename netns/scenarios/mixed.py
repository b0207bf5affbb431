"""A mesh of the previous release is upgraded member by member while a client writes. During the
upgrade, members of both releases exchange rosters and maintain the cluster. A new node of each
release joins through a member of the other release. No acknowledged write is lost. Afterwards the
old recovery key is still valid, and opens a copy that the previous release encrypted."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.images import build
from netns.images.image import say
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.scenarios.packages import apt, pid
from netns.steps import etcdcluster, keptstate, mesh
from netns.steps.writer import Writer

NAME = "mixed"
LINK = "5ms,0ms,0%"
IMAGE = "released"
MEMBERS = 5
NAT = keptstate.PREVIOUS_NAT

EVERYONE = names(5)
A, B, C, D, E = EVERYONE
"""The first three are in the mesh, and a is its signer. b and c are behind NAT."""
INSTALLED = "dpkg-deb -I /srv/keel/keel_*.deb md5sums | cmp - /var/lib/dpkg/info/keel.md5sums"
LASTING = ("etcd.service", "keel-wireguard@keel0.service")
PASSES = (("keel", "mesh", "sync"), ("keel", "mesh", "etcd", "tend"))
OLD_COPY = "b/srv/copies/b-8f266f6d-16556bb1-20261228T093649Z.age"


def run(lab: Lab, report: Report) -> None:
    keptstate.PREVIOUS.restore(lab, report)
    writer = Writer(lab, A)
    upgrade(lab, report, C, D)
    join_through(lab, report, D, A)
    join_through(lab, report, E, D)
    expect_healthy(lab, report)
    upgrade(lab, report, A)
    upgrade(lab, report, B, E)
    expect_healthy(lab, report)
    for name in EVERYONE:
        keptstate.PREVIOUS.expect_keys(lab, report, name)
    writer.judge(report, EVERYONE)
    keptstate.PREVIOUS.restore_copy(lab, report, C, OLD_COPY)


def upgrade(lab: Lab, report: Report, *which: Name) -> None:
    """Upgrade as docs/upgrade.md describes. Neither etcd nor the tunnel may restart."""

    def upgrade_one(name: Name) -> None:
        before = {unit: pid(lab, name, unit) for unit in LASTING}
        install(lab, name)
        after = {unit: pid(lab, name, unit) for unit in LASTING}
        report.expect(after == before, f"{name} was upgraded without a restart of etcd")

    with ThreadPoolExecutor() as pool:
        list(pool.map(upgrade_one, which))


def install(lab: Lab, name: Name) -> None:
    """Install the checkout's packages over those of an earlier release."""
    debs = build.packages()
    assert debs
    lab.put_tree(name, debs, "/srv/keel")
    apt(lab, name, "install", *(f"/srv/keel/{deb.name}" for deb in debs.glob("*.deb")))
    lab.exec(name, ["sh", "-euc", INSTALLED])


def join_through(lab: Lab, report: Report, name: Name, through: Name) -> None:
    mesh.join(lab, name, mesh.invite(lab, through))
    etcdcluster.wait_for_voters(lab, (name,))
    report.note(f"{name} joined through {through}, of the other release, and is a voter")


def expect_healthy(lab: Lab, report: Report) -> None:
    """Wait until every member sees the same mesh, is a voter, and has no warning."""
    took = lab.wait(partial(all_is_well, lab), PATIENCE_SECONDS, "all members to be healthy")
    report.note(f"all members are voters with the same roster and no warning after {took:.0f} s")


def all_is_well(lab: Lab) -> bool:
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(run_passes, lab), EVERYONE))
        found = list(pool.map(partial(mesh.status, lab), EVERYONE))
    same = len({one["mesh"]["digest"] for one in found}) == 1
    well = [mesh.is_whole(one, EVERYONE) and mesh.has_cluster(one) for one in found]
    return same and all(well) and not any(one["warnings"] for one in found)


def run_passes(lab: Lab, name: Name) -> None:
    """Retry a sync and a tend until each succeeds. A timer's pass may hold the lock."""
    for argv in PASSES:
        lab.wait(partial(succeeds, lab, name, argv), PATIENCE_SECONDS, f"{argv[-1]} on {name}")


def succeeds(lab: Lab, name: Name, argv: Sequence[str]) -> bool:
    done = lab.exec(name, argv, check=False)
    if done.returncode != 0:
        say(f"{name}: {' '.join(argv)}: exit {done.returncode}: {done.stderr.strip()}")
    return done.returncode == 0
