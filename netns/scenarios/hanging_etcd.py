"""The syncs of the leader's etcd never return, in an idle cluster. That member consents to no
restart, the status stops counting it, and it sends an alert. It serves again when its disk does."""

from __future__ import annotations

from netns.benches.cuts import leader_of
from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import alerts, hanging_voter, hints, mesh
from netns.steps.slow_disk import slow_syncs

NAME = "hanging_etcd"
LINK = "5ms,0ms,0%"
JOINED = True

EVERYONE = names(3)


def run(lab: Lab, report: Report) -> None:
    mesh.wait_for_cluster(lab, EVERYONE)
    leader = leader_of(lab, EVERYONE)
    other = next(name for name in EVERYONE if name != leader)
    alerts.add_channel(lab, leader)
    with slow_syncs(lab, leader, delay="3000s"):
        hanging_voter.expect_no_restart(lab, report, other)
        down = hints.expect_raised(lab, report, leader, "etcd-down")
        report.expect("disk" in down.hint, "the hint names the disk")
        hanging_voter.expect_reported(lab, report, other, "etcd-voter-silent")
        hanging_voter.expect_no_restart(lab, report, other)
        hanging_voter.expect_alert(lab, report, leader, "etcd-down")
    hanging_voter.expect_recovered(lab, report, EVERYONE)
