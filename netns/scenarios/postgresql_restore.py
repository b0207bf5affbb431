"""etcd and disks go back in time under the playbook's database. No host discards a commit.

Nobody takes care: the host that lacks the commits always starts first. etcd's snapshot names a as
the primary, while only b and c have the newest commits. The primary also returns to
snapshots with its memory.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager

from netns.machines.lab import Lab, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, postgresql, postgresql_faults as faults, postgresql_snapshot
from netns.steps.postgresql import ROWS, count_rows, insert_rows, switch_over
from netns.steps.postgresql_faults import Database, patroni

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
WAITS = "The promotion waits|not the healthiest node"
"""What a host logs if it finds no primary, and is not promoted itself."""


def run(lab: Lab, report: Report) -> None:
    database = faults.set_up(lab, report)
    own_etcd_is_down(database)
    restored_disk(database)
    switch_over(lab, EVERYONE, A)
    snapshot = take_snapshot(lab)
    restore(database, snapshot)
    reset(database, snapshot)
    without_keys(database, snapshot)
    reset_while_running(database, snapshot)
    postgresql_snapshot.keep_standbys_history(database)
    postgresql_snapshot.keep_primary_history(database)
    repeated_timeline(database)


def own_etcd_is_down(database: Database) -> None:
    lab = database.lab
    _, standby, _ = database.roles()
    patroni(lab, "stop", standby)
    lab.exec(standby, ["systemctl", "mask", "--runtime", "--now", "etcd"])  # A tend would start it.
    patroni(lab, "start", standby)
    database.roles()
    restarts = lab.exec(standby, ["systemctl", "show", "-P", "NRestarts", "patroni"]).stdout.strip()
    database.report.expect(restarts == "0", f"without its etcd, {standby} has {restarts} restarts")
    lab.exec(standby, ["systemctl", "unmask", "--runtime", "etcd"])
    lab.exec(standby, ["systemctl", "start", "etcd"])
    etcdcluster.wait_for_voters(lab, EVERYONE)


def restored_disk(database: Database) -> None:
    """The hypervisor takes a snapshot of the running primary, and rolls the whole machine back."""
    lab = database.lab
    primary, *standbys = database.roles()
    with rolling_back(lab, primary):
        insert_rows(lab, primary, "disk")
        patroni(lab, "stop", *standbys, primary)
    expect_wait(database, primary, "disk")
    patroni(lab, "start", *standbys)
    expect_rows(database, "disk")
    etcdcluster.wait_for_voters(lab, EVERYONE)


def restore(database: Database, snapshot: str) -> None:
    lab, report = database.lab, database.report
    leave_a_behind(lab, "restore")
    etcdcluster.query(lab, A, "put", "greeting", "new")
    plan = lab.exec(A, [*ETCD, "restore", snapshot, "--dry-run"]).stdout
    report.expect("the protected prefix /service/keel/ unchanged" in plan, " ".join(plan.split()))
    notes = lab.exec(A, [*ETCD, "restore", snapshot]).stderr
    report.expect(etcdcluster.get(lab, C, "greeting") == "old", "the other keys are restored")
    start_a_first(database, "restore")

    switch_over(lab, EVERYONE, C)
    sync = etcdcluster.query(lab, A, "get", SYNC)["kvs"]
    (undo,) = re.findall(r"to undo the restore, run `(.*?)`", notes)
    lab.exec(A, ["sh", "-ec", undo])
    is_undone = etcdcluster.get(lab, C, "greeting") == "new"
    is_kept = etcdcluster.query(lab, A, "get", SYNC)["kvs"] == sync
    report.expect(is_undone and is_kept, "the undo leaves the running Patroni alone")


def reset(database: Database, snapshot: str) -> None:
    lab = database.lab
    leave_a_behind(lab, "reset")
    reset_etcd(lab, snapshot)
    sync = etcdcluster.get(lab, A, SYNC) or ""
    database.report.expect('"leader":"a"' in sync, f"the reset has brought back {sync}")
    start_a_first(database, "reset")


def reset_while_running(database: Database, snapshot: str) -> None:
    """Nobody stops the database, and the old keys give the lock to a standby."""
    lab = database.lab
    switch_over(lab, EVERYONE, B)
    insert_rows(lab, B, "running")
    reset_etcd(lab, snapshot)
    primary, *_ = database.roles()
    database.report.expect(faults.acknowledges(lab, primary), f"commits continue on {primary}")
    expect_rows(database, "running")


def reset_etcd(lab: Lab, snapshot: str) -> None:
    """Every member loses etcd's data, and keeps the database."""
    for name in EVERYONE:
        wipe = "systemctl stop etcd; rm -r /var/lib/keel-etcd/data"
        lab.exec(name, etcdcluster.without_passes("sh", "-ec", wipe))
    hint = " ".join(lab.exec(A, [*ETCD, "reset"], check=False).stderr.split())
    (unpack,) = re.findall(r"`(etcdutl .*?)`", hint)
    lab.exec(A, ["sh", "-ec", unpack.replace("FILE", snapshot)])
    lab.exec(A, [*ETCD, "reset"])
    etcdcluster.wait_for_voters(lab, EVERYONE)


def without_keys(database: Database, snapshot: str) -> None:
    """etcd is as empty as in a new mesh."""
    lab, report = database.lab, database.report
    leave_a_behind(lab, "empty")
    etcdcluster.query(lab, A, "del", "", "--prefix")
    lab.exec(A, [*ETCD, "restore", snapshot])
    report.expect(etcdcluster.get(lab, A, SYNC) is None, "the restore recreates no key of Patroni")
    start_a_first(database, "empty")
    mode = postgresql.api(lab, A, "config")["synchronous_mode"]
    report.expect(mode == "quorum", "Patroni has stored its settings again")


def repeated_timeline(database: Database) -> None:
    """Only b is left with a timeline, and is away while the others begin that number again."""
    lab, report = database.lab, database.report
    switch_over(lab, EVERYONE, A)
    snapshot = take_snapshot(lab)
    with rolling_back(lab, A):
        patroni(lab, "stop", C)
        switch_over(lab, (A, B), B)
        insert_rows(lab, B, "twice")
        timeline = postgresql.api(lab, B, "patroni")["timeline"]
        patroni(lab, "stop", A, B)
        lab.exec(A, [*ETCD, "restore", snapshot, "--prefix", "/service/keel/"])
    patroni(lab, "start", C)
    primary = postgresql.wait_for_primary(lab, (A, C))
    is_repeated = postgresql.api(lab, primary, "patroni")["timeline"] == timeline
    report.expect(is_repeated, f"{primary} has begun timeline {timeline} again")
    # The primary now has other records in the place of those commits.
    postgresql.local(lab, primary, "select pg_current_xact_id(), pg_switch_wal();" * 5)
    patroni(lab, "start", B)
    lab.wait(lambda: "xlog" in postgresql.api(lab, B, "patroni"), PATIENCE_SECONDS, "b")
    time.sleep(10)
    is_isolated = not postgresql.local(lab, B, "show primary_conninfo")
    rows = count_rows(lab, B, "twice")
    report.expect(is_isolated and rows == ROWS, f"b receives no log, and has {rows} of {ROWS} rows")


def take_snapshot(lab: Lab) -> str:
    etcdcluster.wait_for_write(lab, A, "greeting", "old", PATIENCE_SECONDS)
    return str(re.findall(r"/var/\S+\.db", lab.exec(A, [*ETCD, "backup", "now"]).stdout)[0])


@contextmanager
def rolling_back(lab: Lab, name: Name) -> Iterator[None]:
    """At the end of the block, boot the host from the disk that it had at the beginning."""
    lab.save(lab.instance)
    try:
        yield
        lab.put_back(name, lab.instance)
    finally:
        forget_snapshot(lab.instance)
    lab.start(name)


def leave_a_behind(lab: Lab, label: str) -> None:
    """Commit rows on b while a is stopped, and then stop the other two."""
    switch_over(lab, EVERYONE, B)
    patroni(lab, "stop", A)
    insert_rows(lab, B, label)
    patroni(lab, "stop", C, B)


def start_a_first(database: Database, label: str) -> None:
    expect_wait(database, A, label)
    patroni(database.lab, "start", B, C)
    expect_rows(database, label)


def expect_wait(database: Database, name: Name, label: str) -> None:
    """Start Patroni on this host alone, and wait for its decision."""
    lab = database.lab
    since = f"--since=@{time.time():.3f}"
    patroni(lab, "start", name)
    lab.wait(
        lambda: bool(re.search(WAITS, lab.journal(name, since, "-u", "patroni"))),
        PATIENCE_SECONDS,
        f"{name} to wait for the other hosts",
    )
    is_standby = postgresql.local(lab, name, "select pg_is_in_recovery()") == "t"
    lacks_rows = count_rows(lab, name, label) == 0
    database.report.expect(is_standby and lacks_rows, f"{name} lacks the rows, and waits")


def expect_rows(database: Database, label: str) -> None:
    lab, names = database.lab, database.roles()
    lab.wait(
        lambda: all(count_rows(lab, name, label) == ROWS for name in names),
        PATIENCE_SECONDS,
        f"{ROWS} rows on every host",
    )
    copies = [name for name in names if faults.copies(lab, name)]
    database.report.expect(not copies, f"every host has all {ROWS} rows; new copies: {copies}")
