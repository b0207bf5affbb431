"""Standbys come back without a command: after a long absence with a lost slot, with damaged data,
and after a stop in the wrong order. No repair runs without a primary, without need, or without end.
"""

from __future__ import annotations

import re
import time

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import (
    etcdcluster,
    postgresql,
    postgresql_backup as backup,
    postgresql_faults as faults,
)
from netns.steps.postgresql import AS_POSTGRES, DATA, PATRONICTL
from netns.steps.postgresql_faults import HOSTS, A, Database, patroni
from netns.steps.postgresql_maintenance import break_standby, expect_check, type_hint

NAME = "postgresql_healing"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = faults.FAMILY
NAT = faults.NAT
SAVED = faults.install

OLD = f"{DATA}.old"
COPY_SECONDS = 160
"""A stuck standby is copied within this time."""
KEYS = ("sync", "history", "config")
PASS = ["systemctl", "start", "postgresql-repair"]


def run(lab: Lab, report: Report) -> None:
    database = faults.set_up(lab, report)
    limits = ["--pg", "max_slot_wal_keep_size=16MB", "--pg", "wal_keep_size=16MB"]
    lab.exec(A, [*PATRONICTL, "edit-config", "--force", *limits])
    for step in (long_absence, both_broken, long_query, missing_tablespace, wrong_order, refusals):
        step(database)


def wait_for_line(database: Database, name: Name, text: str) -> None:
    lab = database.lab
    lab.wait(lambda: text in faults.repairs(lab, name), PATIENCE_SECONDS, f"{text!r} on {name}")
    lines = [line for line in faults.repairs(lab, name).splitlines() if text in line]
    database.report.note(f"{name}: {lines[-1]}")


def long_absence(database: Database) -> None:
    lab, report = database.lab, database.report
    primary, _, absent = database.roles()
    patroni(lab, "stop", absent)
    for _round in range(4):
        backup.write_log(lab, primary, 8)
        backup.wait_until_archived(lab, primary)
        postgresql.sql(lab, primary, "checkpoint")
    report.expect(faults.has_lost_slot(lab, primary, absent), f"the slot for {absent} is lost")
    patroni(lab, "start", absent)
    wait_for_line(database, absent, "Trying the backups' archive")
    expect_check(lab, report, primary, "standbys", "ok")
    slot = f"select wal_status from pg_replication_slots where slot_name = '{absent}' and active"
    lab.wait(lambda: postgresql.sql(lab, A, slot) == "reserved", PATIENCE_SECONDS, "a new slot")
    expect_new_row(database, "absence")
    report.expect(faults.copies(lab, absent) == 0, f"{absent} streams without a copy")


def expect_new_row(database: Database, label: str) -> None:
    lab = database.lab
    postgresql.sql(lab, database.roles()[0], f"insert into commits values ('{label}', 1)")
    argv = [*AS_POSTGRES, "psql", "-Atc", f"select number from commits where writer = '{label}'"]
    lab.wait(
        lambda: all(lab.exec(name, argv, check=False).stdout == "1\n" for name in HOSTS),
        PATIENCE_SECONDS,
        "a new row on every host",
    )


def both_broken(database: Database) -> None:
    """The repository hangs meanwhile."""
    lab, report = database.lab, database.report
    primary, *standbys = database.roles()
    database.store.hang()
    for name in standbys:
        break_standby(lab, name)
    expect_check(lab, report, primary, "standbys", "warning", f"--force keel {' '.join(standbys)}")
    for name in standbys:
        wait_for_line(database, name, "Copying the database")
    expect_new_row(database, "both")
    database.store.serve()
    # The later standby may have found the earlier one with all commits already.
    keepers = [name for name in standbys if "The old data stays" in faults.repairs(lab, name)]
    report.expect(bool(keepers), f"{' and '.join(keepers)} had kept the old data")
    for name in keepers:
        wait_for_line(database, name, "have all commits")
        lab.exec(name, ["sh", "-ec", f"test ! -e {OLD}/*/data"])


def long_query(database: Database) -> None:
    """A standby loses its connection while its replay waits for a query."""
    lab, report = database.lab, database.report
    primary, _, name = database.roles()
    copies = faults.copies(lab, name)
    delay = "alter system {} max_standby_streaming_delay {}; select pg_reload_conf()"
    postgresql.sql(lab, name, delay.format("set", "= '30min'"), target="postgres")
    query = postgresql.Session(lab, name, target="postgres")
    query.ask("begin isolation level repeatable read; select count(*) from commits")
    postgresql.sql(lab, primary, "begin; lock table commits; commit")
    sender = f"pg_stat_replication where application_name = '{name}'"
    postgresql.sql(lab, primary, f"select pg_terminate_backend(pid) from {sender}")
    wait_for_line(database, name, "waits for a query")
    time.sleep(COPY_SECONDS)
    is_sound = faults.copies(lab, name) == copies and query.ask("select 'alive'") == "alive"
    report.expect(is_sound, f"{name} keeps its data and its query")
    query.close()
    postgresql.sql(lab, name, delay.format("reset", ""), target="postgres")
    expect_new_row(database, "query")


def missing_tablespace(database: Database) -> None:
    """One standby lacks the directory, and the repair's hint cures that without a copy."""
    lab, report = database.lab, database.report
    primary, other, name = database.roles()
    copies = faults.copies(lab, name)
    for one in (primary, other):
        lab.exec(one, ["install", "-d", "-o", "postgres", "-m", "700", "/srv/fast"])
    postgresql.sql(lab, primary, "create tablespace fast location '/srv/fast'")
    wait_for_line(database, name, "lacks the directory of a tablespace")
    (hint,) = re.findall(r"`(install .*)`", faults.repairs(lab, name))
    lab.exec(name, ["sh", "-ec", hint])
    expect_new_row(database, "tablespace")
    report.expect(faults.copies(lab, name) == copies, f"{name} streams without a copy")
    postgresql.sql(lab, primary, "drop tablespace fast")
    lab.exec(primary, [backup.PROGRAM, "backup"])  # No restore can replay the creation.


def wait_for_timeline(database: Database, name: Name, timeline: int) -> None:
    """Patroni lists a host as the leader before its server has finished the promotion."""
    lab, text = database.lab, f"{name} to begin timeline {timeline}"
    lab.wait(
        lambda: postgresql.api(lab, name, "primary").get("timeline") == timeline,
        PATIENCE_SECONDS,
        text,
    )
    database.report.note(f"{name} has begun timeline {timeline}")


def wrong_order(database: Database) -> None:
    """The operator has the last standby promoted alone, and etcd then loses that promotion."""
    lab, report = database.lab, database.report
    primary, first, last = database.roles()
    backup.wait_for_check(lab, primary, "archive", backup.OK)
    patroni(lab, "stop", first)
    keys = {key: etcdcluster.get(lab, A, f"/service/keel/{key}") for key in KEYS}
    timeline = postgresql.api(lab, primary, "patroni")["timeline"] + 1
    patroni(lab, "stop", primary)
    lab.exec(last, faults.CONSENT)
    wait_for_timeline(database, last, timeline)
    patroni(lab, "stop", last)
    for key, value in keys.items():
        etcdcluster.query(lab, A, "put", f"/service/keel/{key}", value or "[]")
    etcdcluster.query(lab, A, "del", "/service/keel/failsafe")
    patroni(lab, "start", primary, first)
    leader = postgresql.wait_for_primary(lab, [primary, first])
    wait_for_timeline(database, leader, timeline)
    postgresql.sql(lab, leader, "insert into commits select 'filler', generate_series(1, 1000)")
    patroni(lab, "start", last)
    expect_new_row(database, "order")
    report.note(faults.repairs(lab, last))
    lab.exec(leader, [backup.PROGRAM, "flush"])
    report.note(lab.exec(leader, [backup.PROGRAM, "test"]).stdout)


def refusals(database: Database) -> None:
    """Without its control file, a standby would be copied at once."""
    lab, report = database.lab, database.report
    primary, other, name = database.roles()
    patroni(lab, "stop", name, other, primary)
    lab.exec(name, ["rm", f"{DATA}/global/pg_control"])
    patroni(lab, "start", name)
    lab.wait(lambda: bool(postgresql.api(lab, name, "patroni")), PATIENCE_SECONDS, "Patroni")
    before = faults.repairs(lab, name)
    for _ in range(3):
        lab.exec(name, PASS)
    report.expect(faults.repairs(lab, name) == before, "no repair runs without a primary")
    lab.exec(name, [*AS_POSTGRES, "mkdir", "-p", *(f"{OLD}/{number}" for number in range(5))])
    patroni(lab, "start", primary, other)
    wait_for_line(database, name, "has already needed")
    line = expect_check(lab, report, primary, "standbys", "warning", f"--force keel {name}'")
    report.expect(" ".join(PATRONICTL) in type_hint(lab, name, line, "journalctl"), "both agree")
    type_hint(lab, primary, line, "reinit")
    expect_new_row(database, "refusals")
