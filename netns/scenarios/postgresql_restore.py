"""etcd goes back in time under the playbook's database, and no acknowledged commit is lost.

Each time, the snapshot names a as the primary, while only b and c have the newest commits. A
restore needs no care. After a reset from the snapshot, and in an etcd without Patroni's keys, the
scenario types the commands of keel's hint and of the manual.
"""

from __future__ import annotations

import re

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, postgresql, postgresql_faults as faults
from netns.steps.postgresql import script_with, switch_over
from netns.steps.postgresql_faults import patroni

NAME = "postgresql_restore"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = faults.FAMILY
NAT = faults.NAT
SAVED = faults.install

A, B, C = EVERYONE = names(3)
ETCD = ("keel", "mesh", "etcd")
SYNC = "/service/keel/sync"
SECTION = "When etcd goes back in time"
ROWS = 50
DECISION = re.compile("promoted self to leader|i am not the healthiest node")
"""What Patroni logs when it finds no primary."""


def run(lab: Lab, report: Report) -> None:
    faults.set_up(lab, report)
    switch_over(lab, EVERYONE, A)
    etcdcluster.wait_for_write(lab, A, "greeting", "old", PATIENCE_SECONDS)
    snapshot = re.findall(r"/var/\S+\.db", lab.exec(A, [*ETCD, "backup", "now"]).stdout)[0]
    restore(lab, report, snapshot)
    reset(lab, report, snapshot)
    without_keys_and_primary(lab, report, snapshot)
    override(lab, report, snapshot)


def restore(lab: Lab, report: Report, snapshot: str) -> None:
    leave_a_behind(lab, "restore")
    etcdcluster.query(lab, A, "put", "greeting", "new")
    plan = lab.exec(A, [*ETCD, "restore", snapshot, "--dry-run"]).stdout
    report.expect("the protected prefix /service/keel/ unchanged" in plan, " ".join(plan.split()))
    notes = lab.exec(A, [*ETCD, "restore", snapshot]).stderr
    report.expect(etcdcluster.get(lab, C, "greeting") == "old", "the other keys are restored")
    report.expect(not takes_lock(lab, A), "a starts first, and waits")
    patroni(lab, "start", B, C)
    expect_rows(lab, report, "restore")

    switch_over(lab, EVERYONE, C)
    sync = etcdcluster.query(lab, A, "get", SYNC)["kvs"]
    (undo,) = re.findall(r"to undo the restore, run `(.*?)`", notes)
    lab.exec(A, ["sh", "-ec", undo])
    is_undone = etcdcluster.get(lab, C, "greeting") == "new"
    is_kept = etcdcluster.query(lab, A, "get", SYNC)["kvs"] == sync
    report.expect(is_undone and is_kept, "the undo leaves the running Patroni alone")


def reset(lab: Lab, report: Report, snapshot: str) -> None:
    """Every member loses etcd's data, and keeps the database."""
    leave_a_behind(lab, "reset")
    for name in EVERYONE:
        wipe = "systemctl stop etcd; rm -r /var/lib/keel-etcd/data"
        lab.exec(name, etcdcluster.without_passes("sh", "-ec", wipe))
    hint = " ".join(lab.exec(A, [*ETCD, "reset"], check=False).stderr.split())
    report.expect(SECTION in hint, hint)
    expect_last_primary(lab, report)
    (unpack,) = re.findall(r"`(etcdutl .*?)`", hint)
    lab.exec(A, ["sh", "-ec", unpack.replace("FILE", snapshot)])
    plan = " ".join(lab.exec(A, [*ETCD, "reset", "--dry-run"]).stdout.split())
    report.expect(SECTION in plan, "the plan of the reset names the manual's steps")
    lab.exec(A, [*ETCD, "reset"])
    etcdcluster.wait_for_voters(lab, EVERYONE)
    sync = etcdcluster.get(lab, A, SYNC) or ""
    report.expect('"leader":"a"' in sync, f"the reset has brought back {sync}")
    lab.exec(A, ["bash", "-ec", script_with(f"put {SYNC}")])
    report.expect(takes_lock(lab, B), "b starts first, and takes the lock again")
    patroni(lab, "start", A, C)
    expect_rows(lab, report, "reset")


def without_keys_and_primary(lab: Lab, report: Report, snapshot: str) -> None:
    """etcd is as empty as in a new mesh, and the last primary stays away."""
    leave_a_behind(lab, "empty")
    expect_last_primary(lab, report)
    etcdcluster.query(lab, A, "del", "", "--prefix")
    lab.exec(A, [*ETCD, "restore", snapshot])
    report.expect(etcdcluster.get(lab, A, SYNC) is None, "the restore recreates no key of Patroni")
    lab.exec(A, ["bash", "-ec", script_with(f"put {SYNC}")])
    report.expect(not takes_lock(lab, A), "a starts first, and waits")
    patroni(lab, "start", C)
    report.expect(postgresql.wait_for_primary(lab, (A, C)) == C, "c takes over")
    patroni(lab, "start", B)
    expect_rows(lab, report, "empty")
    mode = postgresql.api(lab, A, "config")["synchronous_mode"]
    report.expect(mode == "quorum", "Patroni has stored its settings again")


def override(lab: Lab, report: Report, snapshot: str) -> None:
    """The old keys give the lock to the wrong host, so the checks above can fail."""
    leave_a_behind(lab, "override")
    notes = lab.exec(A, [*ETCD, "restore", snapshot, "--prefix", "/service/keel/"]).stderr
    report.expect(SECTION in " ".join(notes.split()), "a restore of Patroni's prefix warns")
    report.expect(takes_lock(lab, A), "without the manual's steps, a takes the lock")
    patroni(lab, "start", B, C)
    expect_rows(lab, report, "override")


def leave_a_behind(lab: Lab, label: str) -> None:
    """Commit rows on b while a is stopped, and then stop the other two."""
    switch_over(lab, EVERYONE, B)
    patroni(lab, "stop", A)
    inserts = (f"insert into commits values ('{label}', {number});" for number in range(ROWS))
    postgresql.sql(lab, B, "\n".join(inserts))
    patroni(lab, "stop", C, B)


def takes_lock(lab: Lab, name: Name) -> bool:
    """Start Patroni on this host alone, and wait for its decision."""

    def decisions() -> list[str]:
        return DECISION.findall(lab.journal(name, "-u", "patroni", "-o", "cat"))

    known = len(decisions())
    patroni(lab, "start", name)
    lab.wait(lambda: len(decisions()) > known, PATIENCE_SECONDS, f"Patroni on {name} to decide")
    return "promoted self to leader" in decisions()[known:]


def expect_last_primary(lab: Lab, report: Report) -> None:
    report.expect(postgresql.last_primary(lab, EVERYONE) == B, "the newest line names b")


def expect_rows(lab: Lab, report: Report, label: str) -> None:
    primary = postgresql.wait_for_primary(lab, EVERYONE)
    rows = int(postgresql.sql(lab, A, f"select count(*) from commits where writer = '{label}'"))
    report.expect(rows == ROWS, f"the primary {primary} has {rows} of {ROWS} rows")
