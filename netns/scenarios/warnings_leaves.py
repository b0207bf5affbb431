"""The cluster was formed 25 days ago by keel's clock, and no timer has run since. Status warns that
the members' certificates expire, and the hint renews them."""

from __future__ import annotations

from netns import clock
from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh

NAME = "warnings_leaves"
LINK = "5ms,0ms,0%"

A, B, C = EVERYONE = names(3)
AGO = "-25d"
"""A member's certificate is valid for 30 days, and status warns in the last 7 days."""
TIMERS = ["keel-mesh-sync.timer", "keel-mesh-etcd.timer", "keel-mesh-etcd-fast.timer"]
PASSES = ["keel-mesh-sync.service", "keel-mesh-etcd.service", "keel-mesh-etcd-fast.service"]


def run(lab: Lab, report: Report) -> None:
    form_long_ago(lab, report)
    for name in EVERYONE:
        lab.exec(name, etcdcluster.without_passes("systemctl", "stop", *TIMERS, *PASSES))
    for name in EVERYONE:
        clock.restore(lab, name)
        lab.exec(name, ["systemctl", "try-restart", "keel-channel.service", "keel-passes.service"])
    warnings = [hints.expect_raised(lab, report, name, "certificate-ends") for name in EVERYONE]
    for name in EVERYONE:  # after the jump, keel renews nothing until it has compared the clocks
        lab.exec(name, ["keel", "mesh", "sync"])
    for warning in warnings:
        warning.type("keel mesh etcd tend")
        warning.expect_cleared()
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "renewed")


def form_long_ago(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        clock.older_keel(lab, name)
        clock.shift(lab, name, AGO)
    mesh.create_earlier(lab, A, AGO)
    for name in (B, C):
        token = lab.exec(A, clock.shifted(["keel", "mesh", "invite"], AGO)).stdout.strip()
        joined = mesh.try_join(lab, name, token, clock=AGO)
        report.expect(joined.exit == 0, f"{name}: {joined}")
    etcdcluster.wait_for_voters(lab, EVERYONE)
