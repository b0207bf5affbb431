"""`make soak` grows and shrinks a cluster over the standard bad link, while a client writes.

Three members bootstrap the cluster. Two more join at the same time, and are promoted in turn. One
member loses its data and is replaced. Two members are removed. Finally, every acknowledged write is
read back through every remaining member.
"""

from __future__ import annotations

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.commands.cli import EXPECTED
from netns.images import build
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.runner import end_like_ctrl_c
from netns.scenario import STANDARD, Failed, Report, is_void, measure_link
from netns.steps import etcdcluster, mesh
from netns.steps.writer import Writer

EVERYONE = names(5)
A, B, C, D, E = EVERYONE
THREE = (A, B, C)


def main() -> int:
    """Run the soak test. Return 0 if every expectation held."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/soak: error: the lab requires root\n")
        return 77
    end_like_ctrl_c()
    build.package_layer()
    lab, report = Lab(f"soak-{os.getpid()}"), Report()
    try:
        with lab:
            lab.up(members=len(EVERYONE), link=STANDARD)
            report.note(f"{lab.describe()}, {os.cpu_count()} processors")
            pings = measure_link(lab, EVERYONE)
            report.note(f"link {STANDARD}: {pings}{' (out of range)' if is_void(pings) else ''}")
            try:
                grow_and_shrink(lab, report)
            except BaseException:
                lab.collect_failure()
                raise
    except (Failed, *EXPECTED) as error:
        sys.stderr.write(f"netns/soak: error: {error}\n")
        return 1
    return 0


def grow_and_shrink(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    for name in (B, C):
        mesh.join(lab, name, mesh.invite(lab, A))
    etcdcluster.wait_for_voters(lab, THREE)
    report.note("the cluster has three voters")
    writer = Writer(lab, B)
    join_two_at_once(lab, report)
    replace_lost_data(lab, report, C)
    for name, left in ((E, (A, B, C, D)), (D, THREE)):
        remove(lab, report, name, left)
    writer.judge(report, THREE)


def join_two_at_once(lab: Lab, report: Report) -> None:
    """Two nodes join at once and are promoted in turn, without an error on either."""
    tokens = {name: mesh.invite(lab, A) for name in (D, E)}
    with ThreadPoolExecutor(2) as pool:
        tried = list(pool.map(lambda name: mesh.try_join(lab, name, tokens[name]), tokens))
    report.expect([one.exit for one in tried] == [0, 0], "d and e joined at the same time")
    begun = time.monotonic()
    for name in tokens:
        etcdcluster.wait_for_voters(lab, (name,))
        report.note(f"{name} is a voter {time.monotonic() - begun:.1f} s after both joins")
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "five")
    for name in tokens:
        lab.wait(
            partial(is_quiet, lab, name), PATIENCE_SECONDS, f"{name} to finish all pending work"
        )
        report.note(f"{name} reports no failure and no pending work")


def is_quiet(lab: Lab, name: Name) -> bool:
    found = mesh.status(lab, name)["etcd"]
    return not found["failures"] and not found["waiting"]


def replace_lost_data(lab: Lab, report: Report, name: Name) -> None:
    """Delete a member's data in a running cluster, and run `recover`."""
    before = etcdcluster.cluster(lab, A)
    lose = "systemctl stop etcd.service; rm -rf /var/lib/keel-etcd/data"
    lab.exec(name, etcdcluster.without_passes("sh", "-euc", lose))
    begun = time.monotonic()
    argv = ["keel", "mesh", "etcd", "recover"]
    lab.exec(name, [*argv, "--dry-run"])
    report.expect(etcdcluster.cluster(lab, A) == before, "the dry run changes nothing")
    lab.exec(name, argv)
    etcdcluster.wait_for_voters(lab, (name,))
    report.note(f"{name} lost its data and is a voter again {time.monotonic() - begun:.1f} s later")
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "replaced")


def remove(lab: Lab, report: Report, name: Name, left: tuple[Name, ...]) -> None:
    """Remove a member on the node that admitted it, and wait until etcd's member list follows."""
    begun = time.monotonic()
    lab.exec(A, ["keel", "mesh", "remove", name], check=False)
    gone = partial(has_member_count, lab, len(left))
    lab.wait(gone, PATIENCE_SECONDS, f"{name} to leave etcd's member list")
    report.note(f"{name} left etcd's member list {time.monotonic() - begun:.1f} s later")
    etcdcluster.expect_one_cluster(lab, report, left, f"without-{name}")


def has_member_count(lab: Lab, count: int) -> bool:
    return len(etcdcluster.cluster(lab, A).members) == count
