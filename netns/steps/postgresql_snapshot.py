"""The primary returns to a snapshot with its memory, and the operator keeps each history once.

The lab cannot restore a process. The server starts again from a copy of its files while Patroni
hangs, which leaves what such a snapshot leaves: the same boot, lock and timeline, and less log.
"""

from __future__ import annotations

from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import postgresql, postgresql_backup as backup, postgresql_faults as faults
from netns.steps.postgresql import DATA, ROWS, count_rows, insert_rows
from netns.steps.postgresql_faults import HOSTS, A, B, C, Database
from netns.steps.postgresql_maintenance import expect_check

PAGE = postgresql.MANUAL.with_stem("postgresql-repair")
PG_CTL = f"/usr/lib/postgresql/17/bin/pg_ctl --pgdata {DATA}"
GO_BACK = f"""
runuser -u postgres -- {PG_CTL} stop --mode immediate
rm -r {DATA} {DATA}.snapshot/postmaster.pid
mv {DATA}.snapshot {DATA}
systemd-run --uid postgres --service-type forking {PG_CTL} restart
"""


def lose_commits(database: Database, primary: Name, label: str) -> None:
    lab, report = database.lab, database.report
    standbys = [name for name in HOSTS if name != primary]
    with faults.frozen(lab, primary, "postgres"):
        lab.exec(primary, ["cp", "--archive", DATA, f"{DATA}.snapshot"])
    insert_rows(lab, primary, label)
    for name in standbys:
        lab.exec(name, ["systemctl", "start", "postgresql-repair"])
    lab.wait(
        lambda: all(count_rows(lab, name, label) == ROWS for name in standbys),
        PATIENCE_SECONDS,
        "both standbys to have the commit",
    )
    timeline = postgresql.api(lab, primary, "patroni")["timeline"]
    with faults.frozen(lab, primary, "patroni"):
        lab.exec(primary, ["sh", "-ec", GO_BACK])
    report.expect(count_rows(lab, primary, label) == 0, f"{primary} has lost the commit")
    report.expect(not faults.acknowledges(lab, primary), "no standby confirms its next commit")
    held = f"Held standbys: {', '.join(standbys)}. {standbys[0]} has the last commit on its disk"
    expect_check(lab, report, primary, "standbys", "critical", held)
    is_unnoticed = postgresql.api(lab, primary, "primary").get("timeline") == timeline
    report.expect(is_unnoticed, f"{primary} still has the lock, and its timeline")


def keep_standbys_history(database: Database) -> None:
    lab, report = database.lab, database.report
    if database.roles()[0] == A:
        postgresql.switch_over(lab, HOSTS, B)
    primary, *_ = database.roles()
    (other,) = set(HOSTS) - {A, primary}
    copies = faults.copies(lab, other)
    lose_commits(database, primary, "undone")
    backup.type_manual(lab, primary, "mv -T keel $place", PAGE)
    backup.type_manual(lab, A, "failover consent", PAGE)
    report.expect(database.roles()[0] == A, "a is the primary")
    rows = [count_rows(lab, name, "undone") for name in HOSTS]
    report.expect(rows == [ROWS] * len(HOSTS), f"all hosts have the lost commit: {rows}")
    report.expect(faults.copies(lab, other) == copies, f"{other} has needed no copy")
    report.expect(faults.acknowledges(lab, A), "commits continue")
    expect_check(lab, report, primary, "disk", "warning", "may have commits")


def keep_primary_history(database: Database) -> None:
    """The archive may fail afterwards."""
    lab, report = database.lab, database.report
    postgresql.switch_over(lab, HOSTS, A)
    postgresql.local(lab, A, "create database app")
    database.roles()
    lose_commits(database, A, "given up")
    backup.type_manual(lab, B, "app.standby.dump", PAGE)
    lab.exec(B, ["pg_restore", "--list", "/root/app.standby.dump"])
    lab.reboot(C)
    lab.wait(
        lambda: postgresql.api(lab, C, "patroni").get("state") == "running",
        PATIENCE_SECONDS,
        "c to start its server",
    )
    report.expect(not faults.acknowledges(lab, A), "c confirms no commit after a reboot either")
    report.expect(count_rows(lab, C, "given up") == ROWS, "c still has the lost commit")
    backup.type_manual(lab, A, "reinit --force keel b c", PAGE)
    report.expect(database.roles()[0] == A, "a is still the primary")
    rows = [count_rows(lab, name, "given up") for name in HOSTS]
    report.expect(not any(rows), f"no host has the lost commit: {rows}")
    report.expect(faults.acknowledges(lab, A), "commits continue")
    expect_check(lab, report, B, "standbys", "ok")
