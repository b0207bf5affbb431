"""The mesh was created ten years ago by keel's clock, and etcd's root certificate expires while the
cluster serves. Status warns before and after, and the hint leads back to a cluster with its data.
"""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta

from netns import clock
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh

NAME = "warnings_root"
LINK = "5ms,0ms,0%"

A, B, C = EVERYONE = names(3)
ROOT_LIFE = timedelta(days=3650)
LEFT = timedelta(minutes=4)
"""What is left of the root's life when the scenario starts. The cluster forms in this time."""


def run(lab: Lab, report: Report) -> None:
    create_long_ago(lab)
    for name in (B, C):
        mesh.join(lab, name, mesh.invite(lab, A))
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.wait_for_write(lab, A, "root", "old", PATIENCE_SECONDS)
    soon = hints.expect_raised(lab, report, B, "certificate-ends")
    soon.type("keel mesh etcd rotate-ca", on=A)
    time.sleep(max(0.0, (root_expiry(lab) - datetime.now(UTC)).total_seconds()))
    warnings = [hints.expect_raised(lab, report, name, "root-not-valid") for name in EVERYONE]
    others = {warning["remedy"] for warning in mesh.status(lab, B)["warnings"]} - {warnings[1].hint}
    report.expect(not others, f"no warning on b has another hint {others or ''}")
    refused = etcdcluster.etcdctl(lab, A, "get", "root", check=False)
    report.expect("expired" in refused.stderr, "etcdctl refuses the expired certificates")
    warnings[0].type("keel mesh etcd replace-ca-now")
    for warning in (soon, *warnings):
        warning.expect_cleared()
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "new root")
    report.expect(etcdcluster.get(lab, C, "root") == "old", "the cluster has its data")


def create_long_ago(lab: Lab) -> None:
    ago = f"-{(ROOT_LIFE - LEFT).total_seconds():.0f}"
    clock.older_keel(lab, A)
    clock.shift(lab, A, ago)
    mesh.create_earlier(lab, A, ago)
    clock.restore(lab, A)
    lab.reboot(A)
    lab.exec(A, etcdcluster.TEND)


def root_expiry(lab: Lab) -> datetime:
    certificates = mesh.status(lab, A)["etcd"]["certificates"]
    (root,) = (one for one in certificates if one["kind"] == "root")
    return datetime.fromisoformat(root["not_after"])
