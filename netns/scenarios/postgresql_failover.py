"""Failovers with a second fault: a primary restarts without standbys, a rewind is interrupted, a
deposed primary makes a backup, and a former primary returns after its successor's death."""

from __future__ import annotations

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
from netns.steps.postgresql import AS_POSTGRES, ROWS, count_rows, insert_rows, local
from netns.steps.postgresql_faults import (
    CONSENT,
    Database,
    acknowledges,
    patroni,
    wait_for_sync_key,
)
from netns.steps.postgresql_maintenance import expect_check

NAME = "postgresql_failover"
LINK = "20ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = faults.FAMILY
NAT = faults.NAT
SAVED = faults.install

NOTICE_SECONDS = 120
PGBACKREST = ["pgbackrest", "--config=/etc/keel-postgresql-backup/pgbackrest.conf", "--stanza=keel"]


def run(lab: Lab, report: Report) -> None:
    database = faults.set_up(lab, report)
    for step in (lone_primary, cut_rewind, power_cut_in_rewind, deposed_backup, stale_primary):
        step(database)


def lone_primary(database: Database) -> None:
    lab, report = database.lab, database.report
    primary, *standbys = database.roles()
    patroni(lab, "stop", *standbys)
    wait_for_sync_key(lab, primary, "null")
    paused = time.monotonic()
    patroni(lab, "restart", primary)
    expect_check(lab, report, primary, "primary", "critical", "needs the data of 1 more")
    lab.exec(primary, CONSENT)
    postgresql.wait_for_primary(lab, [primary])
    report.expect(not acknowledges(lab, primary), "commits wait after a forced promotion")
    time.sleep(max(0, paused + NOTICE_SECONDS - time.monotonic()))
    for name in faults.HOSTS:
        verdict = lab.exec(name, ["keel", "mesh", "status"]).stdout.splitlines()[0]
        report.expect("All is well" not in verdict, f"after two minutes, {name} says: {verdict}")
    expect_check(lab, report, primary, "commits", "critical", "Commits wait")
    expect_check(lab, report, primary, "archive", "warning", "until a standby streams")
    local(lab, primary, "alter system set synchronous_standby_names = ''; select pg_reload_conf()")
    report.expect(
        acknowledges(lab, primary), "without the setting, the primary acknowledges a commit alone"
    )
    expect_check(lab, report, primary, "commits", "critical", "Commits need no standby")
    local(lab, primary, "alter system reset synchronous_standby_names; select pg_reload_conf()")
    patroni(lab, "start", *standbys)
    lab.wait(
        lambda: not postgresql.api(lab, primary, "config")["keel_passed_over"],
        PATIENCE_SECONDS,
        "both standbys to take part in elections again",
    )


def die_with_more_log(lab: Lab, primary: Name) -> None:
    """A former primary needs a rewind only if it has log that no standby has received."""
    lab.cut(primary)
    local(lab, primary, "select pg_create_restore_point(''), pg_switch_wal();" * 20)
    lab.kill(primary)
    lab.heal(primary)


def begin_rewind(database: Database, label: str) -> tuple[Name, Name]:
    """Return the former primary, which is in the middle of its rewind, and the new primary."""
    lab = database.lab
    former, *others = database.roles()
    die_with_more_log(lab, former)
    primary = postgresql.wait_for_primary(lab, others)
    insert_rows(lab, primary, label)
    lab.start(former)
    faults.wait_for(lab, former, "rewind")
    return former, primary


def expect_new_copy(database: Database, name: Name, label: str) -> None:
    lab, report = database.lab, database.report
    database.roles()
    log = lab.journal(name, "-u", "patroni", "-o", "cat")
    report.expect("A rewind was interrupted" in log, f"{name} has disabled its half-rewound data")
    report.expect(count_rows(lab, name, label) == ROWS, faults.repairs(lab, name))


def cut_rewind(database: Database) -> None:
    lab = database.lab
    former, _ = begin_rewind(database, "cut")
    lab.cut(former)
    seconds = lab.wait(lambda: not faults.does(lab, former, "rewind"), 120, "the rewind to give up")
    database.report.note(f"the rewind has given up after {seconds:.0f} s")
    lab.heal(former)
    expect_new_copy(database, former, "cut")


def power_cut_in_rewind(database: Database) -> None:
    """The power fails again during the repair."""
    lab = database.lab
    former, _ = begin_rewind(database, "power")
    lab.kill(former)
    lab.start(former)
    faults.wait_for(lab, former, "copy")
    lab.kill(former)
    lab.start(former)
    expect_new_copy(database, former, "power")


def deposed_backup(database: Database) -> None:
    lab, report = database.lab, database.report
    deposed, *others = database.roles()
    backup.wait_for_check(lab, deposed, "archive-gap", backup.OK)
    with faults.frozen(lab, deposed, "patroni"):
        primary = postgresql.wait_for_primary(lab, others)
        backup.wait_for_check(lab, primary, "archive-gap", backup.OK)
        refusal = lab.exec(deposed, [backup.PROGRAM, "backup"], check=False).stderr
        report.expect("not the primary" in refusal, f"{deposed} refuses a backup: {refusal}")
        # A backup may end just after a failover, and earlier releases did not ask Patroni.
        lab.exec(deposed, [*AS_POSTGRES, *PGBACKREST, "backup", "--archive-timeout=200"])
        time.sleep(1)  # The time of a backup's end is rounded up.
        insert_rows(lab, primary, "deposed")
        moment = local(lab, primary, "select now()")
        lab.exec(primary, [backup.PROGRAM, "flush"])
    for target in ("latest", moment):
        text = lab.exec(primary, [backup.PROGRAM, "restore", target]).stdout.strip()
        rows = count_rows(lab, primary, "deposed", f"host={backup.COPY}")
        report.expect(rows == ROWS, f"{target} has {rows} of {ROWS} rows: {text}")


def reject(lab: Lab, name: Name, hook: str, match: str) -> None:
    chain = f"type filter hook {hook} priority 0; {match} reject with tcp reset;"
    lab.exec(name, ["nft", f"table inet fault {{ chain rules {{ {chain} }}; }}"])


def stale_primary(database: Database) -> None:
    """The former primary has more log than the survivor, but lacks its successor's commits."""
    lab, report = database.lab, database.report
    former, *others = database.roles()
    die_with_more_log(lab, former)
    successor = postgresql.wait_for_primary(lab, others)
    (survivor,) = set(others) - {successor}
    insert_rows(lab, successor, "stale")
    wait_for_sync_key(lab, successor, f'"{survivor}"')
    # The former primary rejoins Patroni's cluster, and its successor dies before the rewind.
    reject(lab, successor, "input", "tcp dport 5432 tcp flags == syn")
    lab.start(former)
    lab.wait(
        lambda: f'"{former}"' in (etcdcluster.get(lab, successor, "/service/keel/failsafe") or ""),
        PATIENCE_SECONDS,
        f"{successor} to admit {former} to elections",
    )
    # The survivor answers for its position, but cannot win the race for the lock.
    reject(lab, survivor, "output", "meta skuid postgres tcp dport 2379")
    lab.kill(successor)
    lab.wait(
        lambda: "is behind last known cluster timeline" in lab.journal(former, "-b", "-upatroni"),
        PATIENCE_SECONDS,
        f"{former} to decline",
    )
    lab.exec(survivor, ["nft", "delete table inet fault"])
    primary = postgresql.wait_for_primary(lab, [former, survivor])
    report.expect(count_rows(lab, primary, "stale") == ROWS, f"{primary} has every commit")
    lab.start(successor)
