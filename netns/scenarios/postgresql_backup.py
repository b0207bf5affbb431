"""The database's backups outlast a failover and a dead repository. The manual's commands bring back
a dropped table, and the whole database after the loss of all machines."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import postgresql, postgresql_backup as backup, postgresql_faults as faults
from netns.steps.laptop import Laptop, Played
from netns.steps.postgresql import AS_POSTGRES, PATRONICTL
from netns.steps.postgresql_backup import COPY, CRITICAL, OK, PROGRAM, SftpStore

NAME = "postgresql_backup"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = faults.FAMILY
NAT = faults.NAT
SAVED = faults.install

A, B, C, STORE = names(4)
HOSTS = (A, B, C)
ROWS = 100
QUEUE_MB = 32


def run(lab: Lab, report: Report) -> None:
    store = faults.set_up(lab, report, postgresql_backup_queue_mb=QUEUE_MB).store
    laptop = Laptop(lab, report)
    for step in (
        another_run,
        dropped_table,
        interrupted_restore,
        damaged_backup,
        damaged_page,
        gap,
        all_machines_lost,
        back_in_time,
    ):
        step(lab, report, laptop, store)


def another_run(lab: Lab, report: Report, laptop: Laptop, _: SftpStore) -> None:
    report.expect(not laptop.play("postgresql").changed, "another run changes nothing")
    for name in HOSTS:
        checks = [f"postgresql-{which}" for which in backup.CHECKS]
        lab.exec(name, ["keel", "mesh", "checks", *checks, "--wait", "2m"])
    for variable, reason in (
        ("postgresql_backup_passphrase=wrong", "does not decrypt"),
        ("postgresql_backup_repository=", "set it to none"),
    ):
        played = laptop.play("postgresql", "--limit", A, "-e", variable, check=False)
        expect_refusal(report, played, reason)
    expect_refusal(report, backup.restore_cluster(laptop, check=False), "never overwrites")


def dropped_table(lab: Lab, report: Report, laptop: Laptop, store: SftpStore) -> None:
    """The table's rows are in log that the former primary could not archive."""
    former = postgresql.wait_for_primary(lab, HOSTS)
    postgresql.sql(lab, A, "create database app")
    store.refuse()
    backup.create_orders(lab, A, ROWS)
    backup.write_log(lab, A, 2)
    report.note(backup.wait_for_check(lab, former, "archive", CRITICAL))
    primary = fail_over(lab, former)
    before = backup.now(lab, primary)
    backup.in_app(lab, primary, "drop table orders")
    backup.wait_for_check(lab, primary, "archive-gap", CRITICAL)
    store.serve()
    backup.wait_for_check(lab, primary, "archive-gap", OK)
    host = backup.restore_copy(laptop, before, "--limit", primary)
    mode = in_copy(lab, host, "show archive_mode")
    report.expect(mode == "off", "the copy does not archive")
    backup.bring_orders_back(lab, host)
    expect_orders(lab, report, host)
    lab.exec(host, ["test", "!", "-e", f"{COPY}/data"])
    lab.start(former)


def interrupted_restore(lab: Lab, report: Report, _: Laptop, __: SftpStore) -> None:
    restore = [PROGRAM, "restore", "latest"]

    def has_files() -> bool:
        return lab.exec(B, ["test", "-e", f"{COPY}/data"], check=False).returncode == 0

    with lab.popen(B, restore):
        lab.wait(has_files, PATIENCE_SECONDS, "the restore to begin")
        lab.exec(B, ["systemctl", "kill", "--signal", "KILL", "postgresql-copy"])
    report.expect("Restored" in lab.exec(B, restore).stdout, "a killed restore can run again")
    backup.type_manual(lab, B, "stop postgresql-copy")
    report.expect(not has_files(), "the copy is deleted with its unit")


def damaged_backup(lab: Lab, report: Report, _: Laptop, store: SftpStore) -> None:
    """Unreadable log must not pass for the end of the log."""
    primary = postgresql.wait_for_primary(lab, HOSTS)
    lab.exec(primary, [PROGRAM, "backup"])
    backup.write_log(lab, A, 2)
    lab.exec(primary, [PROGRAM, "flush"])
    newest = f"find {store.PATH}/archive -name '*.zst' | sort | tail -n 1"
    segment = lab.exec(STORE, ["sh", "-ec", newest]).stdout.strip()
    for mode, wanted in (("000", CRITICAL), ("640", OK)):
        lab.exec(STORE, ["chmod", mode, segment])
        lab.exec(primary, ["systemctl", "start", "postgresql-restore-test"], check=False)
        state, text = backup.check(lab, primary, "restore-test")
        report.expect(state == wanted, text)


def damaged_page(lab: Lab, report: Report, _: Laptop, __: SftpStore) -> None:
    """The manual's cure. Its example has the damage on a, and makes b the primary."""
    postgresql.switch_over(lab, HOSTS, A)
    file = backup.in_app(lab, A, "checkpoint; select pg_relation_filepath('orders')")
    damage = ["dd", f"of={postgresql.DATA}/{file}", "bs=1", "seek=8184", "conv=notrunc"]
    lab.exec(A, damage, input="evil")
    lab.exec(A, [PROGRAM, "backup", "--full"], check=False)
    report.expect(file in backup.wait_for_check(lab, A, "pages", CRITICAL), f"a names {file}")
    page = postgresql.MANUAL.with_name("postgresql-repair.md")
    backup.type_manual(lab, B, "switchover", page)
    postgresql.wait_for_primary(lab, HOSTS)
    report.expect(backup.check(lab, A, "pages")[0] == CRITICAL, "a switchover alone cures nothing")
    backup.type_manual(lab, B, "reinit", page)
    for name in HOSTS:
        backup.wait_for_check(lab, name, "pages", OK)
    expect_orders(lab, report, B)


def gap(lab: Lab, report: Report, _: Laptop, store: SftpStore) -> None:
    former = postgresql.wait_for_primary(lab, HOSTS)
    store.hang()
    backup.write_log(lab, A, 2 * QUEUE_MB)
    report.note(backup.wait_for_check(lab, former, "archive-gap", CRITICAL))
    query = "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"
    lab.wait(
        lambda: int(postgresql.sql(lab, A, query)) <= QUEUE_MB, PATIENCE_SECONDS, "a short queue"
    )
    primary = next(name for name in HOSTS if name != former)
    lab.exec(primary, [*PATRONICTL, "switchover", "--force", "--candidate", primary])
    report.note(backup.wait_for_check(lab, primary, "archive-gap", CRITICAL))
    before = backup.check(lab, primary, "backup")[1].split(".")[0]
    store.serve()
    for name in (primary, former):
        backup.wait_for_check(lab, name, "archive-gap", OK)
    after = backup.check(lab, primary, "backup")[1].split(".")[0]
    report.expect(after != before, "a new backup has ended the report")


def all_machines_lost(lab: Lab, report: Report, laptop: Laptop, store: SftpStore) -> None:
    """No command archives the last commit."""
    postgresql.wait_for_primary(lab, HOSTS)
    backup.in_app(lab, A, "update orders set item = 'last'")
    segment = postgresql.sql(lab, A, "select pg_walfile_name(pg_current_wal_lsn() - 1)")
    query = f"select last_archived_wal >= '{segment}' from pg_stat_archiver"
    seconds = lab.wait(lambda: postgresql.sql(lab, A, query) == "t", PATIENCE_SECONDS, "archiving")
    report.note(f"the last commit was archived after {seconds:.0f} s")
    backup.lose_machines(laptop, HOSTS)
    laptop.play("mesh")
    before = store.fingerprint()
    played = laptop.play("postgresql", check=False)
    is_refused = played.status != 0 and "postgresql_restore_into=cluster" in played.output
    report.expect(is_refused and store.fingerprint() == before, "no empty database is created")
    backup.restore_cluster(laptop)
    item = backup.in_app(lab, B, "select distinct item from orders")
    report.expect(item == "last", "the new cluster has the last commit")
    primary = postgresql.wait_for_primary(lab, HOSTS)
    for which in backup.CHECKS:
        report.note(backup.wait_for_check(lab, primary, which, OK))


def back_in_time(lab: Lab, report: Report, laptop: Laptop, _: SftpStore) -> None:
    """etcd keeps the keys of the old cluster, and the repository keeps both timelines."""
    primary = postgresql.wait_for_primary(lab, HOSTS)
    before = backup.now(lab, A).replace(" ", "T")
    backup.in_app(lab, A, "delete from orders where id > 1")
    after = backup.now(lab, A)
    backup.in_app(lab, A, "drop table orders")
    for name in sorted(HOSTS, key=lambda name: name == primary):
        backup.type_manual(lab, name, "keel.before")
    backup.restore_cluster(laptop, "-e", f"postgresql_restore_time={before}")
    expect_orders(lab, report, B)
    rows = in_copy(lab, backup.restore_copy(laptop, after), "select count(*) from orders")
    report.expect(rows == "1", "a copy has the commits that the cluster has given up")


def fail_over(lab: Lab, primary: Name) -> Name:
    lab.kill(primary)
    return postgresql.wait_for_primary(lab, [name for name in HOSTS if name != primary])


def in_copy(lab: Lab, name: Name, query: str) -> str:
    return lab.exec(name, [*AS_POSTGRES, "psql", "-Ath", COPY, "app"], input=query).stdout.strip()


def expect_orders(lab: Lab, report: Report, through: Name) -> None:
    rows = int(backup.in_app(lab, through, "select count(*) from orders"))
    report.expect(rows == ROWS, f"the live database has {rows} of {ROWS} orders")


def expect_refusal(report: Report, played: Played, reason: str) -> None:
    is_refused = played.status != 0 and reason in played.output and not played.changed
    report.expect(is_refused, f"the playbook refuses: {reason}")
