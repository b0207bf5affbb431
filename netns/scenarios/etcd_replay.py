"""Before etcd's first snapshot, a new member repeats every write, also of deleted keys. A recovery
is refused while those writes exceed the member's quota, and works after the hint is followed."""

from __future__ import annotations

import json
import re

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import Report
from netns.scenarios.etcd_quota import expect_no_failed_write, grow, size_of
from netns.steps import etcdcluster, etcdoptions, mesh
from netns.steps.writer import Writer

NAME = "etcd_replay"
LINK = "1ms,0ms,0%"

A, B, C = EVERYONE = names(3)
QUOTA_MB = 64
ROUND_MB = 35
ROUNDS = 3  # The log is then larger than the quota.
RECOVER = ("keel", "mesh", "etcd", "recover")


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        etcdoptions.write(lab, name, f"quota_mb: {QUOTA_MB}")
    mesh.join_all(lab, EVERYONE)
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])
    for _ in range(ROUNDS):
        grow(lab, report, [A], "dbSizeInUse", ROUND_MB)
        revision = etcdcluster.query(lab, A, "del", "--prefix", "large/")["header"]["revision"]
        etcdcluster.etcdctl(lab, A, "compaction", "--physical", str(revision))
        lab.exec(A, ["keel", "mesh", "etcd", "defrag"])
    lab.exec(A, ["keel", "mesh", "sync"])
    recover(lab, report)


def recover(lab: Lab, report: Report) -> None:
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])
    wipe = "systemctl stop etcd && rm -r /var/lib/keel-etcd/data"
    lab.exec(C, etcdcluster.without_passes("sh", "-c", wipe))
    refusal = json.loads(lab.exec(C, [*RECOVER, "--json"], check=False).stdout)
    report.expect(refusal.get("rule") == "replace-quota-too-small", f"c is refused: {refusal}")
    (quota,) = re.findall(r"set etcd.quota_mb to (\d+)", refusal["remedy"])
    etcdoptions.write(lab, C, f"quota_mb: {quota}")
    report.note(lab.exec(C, ["keel", "spec", "apply"], check=False).stderr)
    writer = Writer(lab, A)
    lab.exec(C, RECOVER, timeout=PATIENCE_SECONDS)
    etcdcluster.wait_for_voters(lab, (C,))
    report.note(f"the file of c has {size_of(lab, C, 'dbSize') >> 20} MB")
    expect_no_failed_write(lab, report, writer, EVERYONE)
