"""A mesh of the previous release is upgraded member by member while a client writes. During the
upgrade, members of both releases exchange rosters and maintain the cluster. A new node of each
release joins through a member of the other release and copies its settings, and the two meet
through a relay. The first upgraded voter starts etcd beside two voters of the previous release,
after a reboot and after a power cut of all three. No acknowledged write is lost. Afterwards the old
recovery key is still valid, and opens a copy that the previous release encrypted."""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.images.image import say
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, Nat, names
from netns.scenario import Report
from netns.steps import bridges, etcdcluster, etcdoptions, keptstate, mesh
from netns.steps.releases import runs_previous, upgrade
from netns.steps.tunnels import Tunnels
from netns.steps.writer import Writer

NAME = "mixed"
LINK = "5ms,0ms,0%"
IMAGE = "released"
MEMBERS = 6

A, B, C, D, E, F = EVERYONE = names(6)
"""The first three are the saved mesh, and a is its signer. d joins without etcd."""
VOTERS = (A, B, C, E, F)
NAT = {E: Nat.RANDOM, F: Nat.RANDOM}
COPIES = "/srv/copies"
DIVERGED = "/var/lib/keel/snapshots/diverged-20270109T130133Z.db"
PASSES = (("keel", "mesh", "sync"), ("keel", "mesh", "etcd", "tend"))


def run(lab: Lab, report: Report) -> None:
    keptstate.PREVIOUS.restore(lab, report)
    bridges.edit_spec(lab, D, bridges.RANGE)
    token = mesh.invite(lab, B)
    lab.exec(D, [*mesh.JOIN, "--no-etcd"], input=f"{token}\n", timeout=mesh.JOIN_SECONDS)
    writer = Writer(lab, B)
    upgrade(lab, report, C, E)
    restore_diverged_data(lab, report)
    reboot_beside_previous(lab, report)
    writer.judge(report, (A, B, C))
    power_cut_beside_previous(lab, report)
    writer = Writer(lab, B)
    join_through(lab, report, E, A)
    join_through(lab, report, F, C)
    Tunnels(lab, EVERYONE).expect_all_pairs(report, (E, F))
    expect_healthy(lab, report)
    upgrade(lab, report, A)
    upgrade(lab, report, B, D, F)
    apply_settings(lab)
    expect_healthy(lab, report)
    for name in VOTERS:
        keptstate.PREVIOUS.expect_keys(lab, report, name)
    writer.judge(report, VOTERS)
    keptstate.PREVIOUS.restore_copy(lab, report, C)


def restore_diverged_data(lab: Lab, report: Report) -> None:
    """The previous release has saved c's diverged data, and only that file has the key `paid`."""
    lab.exec(C, ["keel", "mesh", "etcd", "restore", DIVERGED, "--only-missing"])
    report.expect(etcdcluster.get(lab, A, "paid") == "yes", "c's saved data has restored a key")
    lab.exec(C, ["mv", DIVERGED, "/root"])


def reboot_beside_previous(lab: Lab, report: Report) -> None:
    """The client goes on writing, so c returns with a shorter log than the others."""
    previous = [name for name in (A, B, C) if runs_previous(lab, name)]
    report.expect(previous == [A, B], "a and b run the previous release, and c runs this release")
    lab.exec(C, ["systemctl", "poweroff"], check=False)
    lab.wait(lambda: not lab.running(C), PATIENCE_SECONDS, "c to shut down")
    etcdcluster.wait_for_write(lab, A, "missed", "by c", PATIENCE_SECONDS)
    boot(lab, report, "a reboot beside a and b", C)


def power_cut_beside_previous(lab: Lab, report: Report) -> None:
    before = etcdcluster.get_all(lab, A)
    lab.kill(A, B, C)
    boot(lab, report, "a power cut of a, b and c", A, B, C)
    report.expect(etcdcluster.get_all(lab, C) == before, f"c still has all {len(before)} keys")


def boot(lab: Lab, report: Report, event: str, *which: Name) -> None:
    """Note the seconds from power-on until each member's etcd answers a linearizable read."""

    def wait_for_read(name: Name) -> None:
        etcdcluster.get(lab, name, "greeting")
        took = time.monotonic() - begun
        report.note(f"after {event}, etcd on {name} serves {took:.1f} s after power-on")

    begun = time.monotonic()
    lab.start(*which)
    with ThreadPoolExecutor() as pool:
        list(pool.map(wait_for_read, which))


def apply_settings(lab: Lab) -> None:
    """Give each voter's etcd the new release's settings, as docs/upkeep.md describes."""
    for name in VOTERS:
        etcdoptions.apply(lab, name)
        matches = partial(succeeds, lab, name, ("keel", "diff"))
        lab.wait(matches, PATIENCE_SECONDS, f"etcd on {name} to run with the new settings")


def join_through(lab: Lab, report: Report, name: Name, through: Name) -> None:
    lab.exec(name, ["mkdir", COPIES])
    token = mesh.invite(lab, through)
    lab.exec(name, [*mesh.JOIN, "--copy-settings"], input=f"{token}\n", timeout=mesh.JOIN_SECONDS)
    spec = lab.exec(name, ["cat", "/etc/keel/spec.yaml"]).stdout
    report.expect(COPIES in spec, f"{name} has copied the settings of {through}")
    etcdcluster.wait_for_voters(lab, (name,))
    report.note(f"{name} joined through {through}, of the other release, and is a voter")


def expect_healthy(lab: Lab, report: Report) -> None:
    """Wait until every member sees the same mesh and has no warning, and the voters serve."""
    took = lab.wait(partial(all_is_well, lab), PATIENCE_SECONDS, "all members to be healthy")
    report.note(f"all members have the same roster and no warning after {took:.0f} s")


def all_is_well(lab: Lab) -> bool:
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(run_passes, lab), EVERYONE))
        found = list(pool.map(partial(mesh.status, lab), EVERYONE))
    same = len({one["mesh"]["digest"] for one in found}) == 1
    well = [mesh.is_whole(one, EVERYONE) for one in found]
    well += [mesh.has_cluster(one) for one in found if one["self"]["name"] in VOTERS]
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
