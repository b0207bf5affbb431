"""Before etcd's first snapshot, a new member repeats every write, also of deleted keys. A recovery
is refused while those writes exceed the quota, and works after the hint is followed.

Then a member that was off copies the data. A link of 60 kB/s does not hide that copy from `defrag`.
"""

from __future__ import annotations

import json
import re
from dataclasses import replace

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import Report
from netns.scenarios.etcd_quota import expect_no_failed_write, grow, size_of
from netns.steps import data_transfer, etcdcluster, etcdoptions, hints, mesh
from netns.steps.writer import Writer

NAME = "etcd_replay"
LINK = "1ms,0ms,0%"

A, B, C = EVERYONE = names(3)
DATA_MB = 64
SMALL_QUOTA_MB = 96
ROUND_MB = 75
ROUNDS = 3  # The log is then larger than the quota.
RECOVER = ("keel", "mesh", "etcd", "recover")


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, EVERYONE)
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])
    for _ in range(ROUNDS):
        grow(lab, report, [A], "dbSizeInUse", ROUND_MB)
        revision = etcdcluster.query(lab, A, "del", "--prefix", "large/")["header"]["revision"]
        etcdcluster.etcdctl(lab, A, "compaction", "--physical", str(revision))
        lab.exec(A, ["keel", "mesh", "etcd", "defrag"])
    lab.exec(A, ["keel", "mesh", "sync"])
    recover(lab, report)
    leave_b_behind(lab, report)
    refuses_defrag(lab, report)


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


def leave_b_behind(lab: Lab, report: Report) -> None:
    lab.exec(A, ["keel", "mesh", "etcd", "defrag"])
    for name in (A, C):
        etcdoptions.shrink_quota(lab, name, SMALL_QUOTA_MB)
        lab.exec(name, ["systemctl", "restart", "etcd"], timeout=PATIENCE_SECONDS)
        etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])
    lab.kill(B)
    data_transfer.fill(lab, A, megabytes=DATA_MB)
    data_transfer.outrun_log(lab, report, A)
    report.note(f"the file of a has {size_of(lab, A, 'dbSize') >> 20} MB")


def refuses_defrag(lab: Lab, report: Report) -> None:
    lab.set_link(B, data_transfer.NARROW)
    lab.start(B)
    data_transfer.expect_shown(lab, report, at=B, member=B, source=A)
    hint = hints.expect_raised(lab, report, A, "etcd-fills").hint
    report.expect(hint.startswith("pause the programs"), "a warns while it sends its database")
    data_transfer.overfill(lab, A)
    etcdcluster.etcdctl(lab, A, "del", "--prefix", "large/")
    # The lab limits each pair by itself. On a shared uplink, the copy would take half the rate.
    lab.set_link(C, replace(data_transfer.NARROW, rate=30_000))
    command = hints.expect_raised(lab, report, C, "etcd-full").command("keel mesh etcd defrag")
    refusal = json.loads(lab.exec(C, [*command.split(), "--json"], check=False).stdout)
    report.expect(refusal.get("rule") == "space-copying", f"defrag on c is refused: {refusal}")
