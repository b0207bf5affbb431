"""A cluster that has grown from three voters to five loses no write, and its majority serves.

b and c go back to before d and e joined, and so are a quorum by their own list. Then b and c miss
some writes, and all five lose their power. Only b, c and d return.
"""

from netns.machines.lab import Lab, forget_snapshot
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, fence, mesh, reboots
from netns.steps.disk_counters import wait_for_count

NAME = "etcd_grown"
LINK = "5ms,0ms,0%"
MEMBERS = 5

A, B, C, D, E = EVERYONE = names(5)


def run(lab: Lab, report: Report) -> None:
    snapshot = f"{lab.instance}-three"
    mesh.join_all(lab, (A, B, C))
    etcdcluster.wait_for_voters(lab, (A, B, C))
    try:
        two_go_back(lab, report, snapshot)
    finally:
        forget_snapshot(snapshot)
    power_cut(lab, report)


def two_go_back(lab: Lab, report: Report, snapshot: str) -> None:
    for name in (B, C):
        wait_for_count(lab, name)
    lab.save(snapshot)
    for name in (D, E):
        mesh.join(lab, name, mesh.invite(lab, A))
        etcdcluster.wait_for_voters(lab, (name,))
    keys = fence.write_keys(lab, A, "paid/", 20)
    fence.hold_etcd(lab, A, D, E)
    for name in (B, C):
        lab.put_back(name, snapshot)
    lab.start(B, C)
    fence.expect_no_quorum(lab, report, (B, C))
    fence.release_etcd(lab, A, D, E)
    fence.expect_keys(lab, report, "paid/", keys)


def power_cut(lab: Lab, report: Report) -> None:
    lab.kill(B, C)
    keys = fence.write_keys(lab, A, "late/", 5)
    seconds = reboots.power_cut(lab, (B, C, D))
    report.note(f"b, c and d serve {seconds:.1f} s after their boot")
    report.expect(etcdcluster.get_all(lab, B, "late/") == keys, "b has the writes that it missed")
