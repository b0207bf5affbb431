"""A voter's whole disk hangs, so that keel's own passes stop there. The other members report it
and send an alert. The member serves again when its disk does."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import alerts, hanging_voter, mesh

NAME = "hanging_disk"
LINK = "5ms,0ms,0%"
JOINED = True

A, B, C = EVERYONE = names(3)
CODES = ("etcd-voter-silent", "member-suspect")
"""The member's channel stops responding once its own requests wait for the disk."""


def run(lab: Lab, report: Report) -> None:
    lab.use_real_disk(B, "ext4")
    lab.start(B)
    mesh.wait_for_cluster(lab, EVERYONE)
    alerts.add_channel(lab, A)
    with lab.hanging_disk(B):
        hanging_voter.expect_no_restart(lab, report, C)
        hanging_voter.expect_reported(lab, report, A, *CODES)
        hanging_voter.expect_alert(lab, report, A, *CODES)
    hanging_voter.expect_recovered(lab, report, EVERYONE)
