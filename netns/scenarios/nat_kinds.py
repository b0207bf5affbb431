"""One public member and two members behind NAT, for each kind of NAT. No spec names an endpoint.

Each mesh gets three voters, and carries full-size packets between all pairs. Status shows the paths
and the same fault tolerance on every member. Where the pair behind NAT is direct, etcd survives the
loss of the public member."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Nat, names
from netns.scenario import STANDARD, Report
from netns.steps import etcdcluster, mesh, tunnels
from netns.steps.tunnels import DIRECT

A, B, C = EVERYONE = names(3)

NAME = "nat_kinds"
LINK = "125ms,12.5ms,1%"
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.MASQUERADE}

PATHS = {Nat.MASQUERADE: DIRECT, Nat.RANDOM: A, Nat.ONE_TO_ONE: DIRECT}
"""The path between b and c that each kind of NAT allows."""


def run(lab: Lab, report: Report) -> None:
    for kind, path in PATHS.items():
        if lab.state().nat[B] != kind:
            lab.down()
            lab.up(link=STANDARD, family=FAMILY, nat={B: kind, C: kind})
        report.note(f"b and c are behind NAT of the kind {kind}")
        behind_nat(lab, report, path)


def behind_nat(lab: Lab, report: Report, path: str) -> None:
    found = tunnels.join_through_first(lab, EVERYONE)
    found.expect_all_pairs(report, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, (B, A, C), "before")
    found.expect_path(report, B, C, path)
    found.expect_status(report, B, C, path)
    for name in (B, C):
        found.expect_status(report, A, name, DIRECT)
    expect_tolerance(lab, report, 1 if path == DIRECT else 0)
    if path == DIRECT:
        lab.kill(A)
        took = etcdcluster.wait_for_write(lab, B, "after", "without a", PATIENCE_SECONDS)
        read = etcdcluster.get(lab, C, "after")
        report.expect(read == "without a", f"a is off, and c reads b's write after {took:.0f} s")


def expect_tolerance(lab: Lab, report: Report, wanted: int) -> None:
    """Wait until all members are healthy. Then all of them must report this fault tolerance."""
    shown: list[mesh.Status] = []

    def is_healthy() -> bool:
        with ThreadPoolExecutor(len(EVERYONE)) as pool:
            shown[:] = pool.map(partial(mesh.status, lab), EVERYONE)
        voters = [member for status in shown for member in status["etcd"]["members"]]
        is_whole = all(mesh.is_whole(status, EVERYONE) for status in shown)
        return (
            is_whole and len(voters) == len(EVERYONE) ** 2 and all(one["healthy"] for one in voters)
        )

    lab.wait(is_healthy, PATIENCE_SECONDS, "all members to see three healthy voters")
    tolerances = [status["etcd"]["fault_tolerance"] for status in shown]
    report.expect(set(tolerances) == {wanted}, f"a, b and c report the tolerances {tolerances}")
    report.note(f"b# keel mesh status\n{lab.exec(B, ['keel', 'mesh', 'status']).stdout}")
