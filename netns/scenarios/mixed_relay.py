"""A member of keel 0.2, which has no relays, keeps working in a mesh with a relayed pair.

The mesh begins with keel 0.2. All members except b are then upgraded, and d joins through b.
c and d are behind NAT with random ports, and only a can relay for them."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.scenarios.mixed import upgrade
from netns.steps import etcdcluster, mesh
from netns.steps.tunnels import DIRECT, Tunnels
from netns.steps.writer import Writer

A, B, C, D = EVERYONE = names(4)

NAME = "mixed_relay"
LINK = "5ms,0ms,0%"
IMAGE = "released-0.2"
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {C: Nat.RANDOM, D: Nat.RANDOM}


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, (A, B, C))
    writer = Writer(lab, B)
    upgrade(lab, report, A, C, D)
    mesh.join(lab, D, mesh.invite(lab, B))
    found = Tunnels(lab, EVERYONE)
    report.expect(found.own_address(B) is None, "b, of keel 0.2, is not a relay")
    found.expect_path(report, C, D, A)
    found.expect_all_pairs(report, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, (C, A, B, D), "relayed")
    found.expect_status(report, C, D, A)
    for name in (A, C, D):
        found.expect_path(report, B, name, DIRECT)
    mesh.wait_until_whole(lab, EVERYONE)
    lab.wait(lambda: has_one_roster(lab), PATIENCE_SECONDS, "all members to have the same roster")
    report.note("all members have the same roster, and see each other up")
    writer.judge(report, EVERYONE)


def has_one_roster(lab: Lab) -> bool:
    return len({mesh.status(lab, name)["mesh"]["digest"] for name in EVERYONE}) == 1
