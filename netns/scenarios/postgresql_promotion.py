"""The sequences that the search of the promotion rule finds without its safeguards lose no commit:
an empty host beside a slow standby, another client of the replication, and a primary that wakes.
If that primary takes its lock back, the third host keeps the commits of the dead successor."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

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
from netns.steps.postgresql import DATA, ROWS, count_rows, insert_rows, local
from netns.steps.postgresql_faults import Database, patroni, wait_for_line, wait_for_sync_key
from netns.steps.postgresql_maintenance import expect_check

NAME = "postgresql_promotion"
LINK = "20ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = faults.FAMILY
NAT = faults.NAT
SAVED = faults.install

COMMITS = 20
RECEIVE_LOG = f"""
install -d -o postgres /tmp/log
sed -n 's/.*username: replicator, password: "\\(.*\\)".*/*:*:*:*:\\1/p' {postgresql.CONFIG} |
    install -o postgres -m 600 /dev/stdin /tmp/passfile
systemd-run --uid postgres pg_receivewal --synchronous --directory /tmp/log \\
    --dbname 'user=replicator passfile=/tmp/passfile'
"""


def run(lab: Lab, report: Report) -> None:
    database = faults.set_up(lab, report)
    for step in (foreign_client, lost_disk, waking_primary, outdated_cache):
        step(database)


def expect_rows(database: Database, label: str) -> None:
    primary, *_ = database.roles()
    rows = count_rows(database.lab, primary, label)
    database.report.expect(rows == ROWS, f"{primary} is the primary, with {rows} of {ROWS} rows")
    database.report.expect(faults.acknowledges(database.lab, primary), "commits continue")


def foreign_client(database: Database) -> None:
    lab, report = database.lab, database.report
    primary, *standbys = database.roles()
    lab.exec(primary, ["sh", "-ec", RECEIVE_LOG])
    insert_rows(lab, primary, "foreign")
    patroni(lab, "stop", *standbys)
    wait_for_sync_key(lab, primary, "null")
    query = "select application_name from pg_stat_replication where flush_lsn is not null"
    report.expect(local(lab, primary, query) == "pg_receivewal", "only pg_receivewal streams")
    report.expect(not faults.acknowledges(lab, primary), "that client confirms no commit")
    expect_check(lab, report, primary, "commits", "critical", "no standby can confirm")
    lab.kill(primary)
    patroni(lab, "start", *standbys)
    postgresql.wait_for_primary(lab, standbys)
    lab.start(primary)
    expect_rows(database, "foreign")


def lost_disk(database: Database) -> None:
    lab, report = database.lab, database.report
    primary, confirming, slow = database.roles()
    with faults.lagging(lab, slow):
        insert_rows(lab, primary, "disk")
        patroni(lab, "stop", confirming)
        wait_for_sync_key(lab, primary, f'"{slow}"')
        lab.kill(primary)
    report.expect(count_rows(lab, slow, "disk") == 0, f"{slow} lacks the commit")
    shutil.rmtree(lab.machine(primary).disk / "root" / DATA.lstrip("/"))
    lab.start(primary)
    wait_for_line(lab, primary, "its source has not been promoted")
    report.note(f"the empty {primary} does not copy {slow}, which has the lock")
    missing = ", ".join(sorted((primary, confirming)))
    expect_check(lab, report, slow, "primary", "critical", f"1 more of {missing}")
    patroni(lab, "start", confirming)
    expect_rows(database, "disk")


def cut_power_at_promotion(lab: Lab, standbys: list[Name], timeline: int) -> Name:
    """Lab.wait() slows down, and Patroni would record the timeline first."""
    path = f"root{DATA}/pg_wal/{timeline:08X}.history"
    machines = [lab.machine(name) for name in standbys]
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        for machine in machines:
            if (machine.disk / path).exists():
                machine.cut_power()
                lab.kill(machine.name)
                return machine.name
        time.sleep(0.005)
    raise TimeoutError("no standby was promoted")


def wait_for_lock(lab: Lab, name: Name, holder: Name | None) -> None:
    lab.wait(
        lambda: (etcdcluster.get(lab, name, "/service/keel/leader") or None) == holder,
        PATIENCE_SECONDS,
        f"{holder or 'no host'} to have the lock",
    )


def waking_primary(database: Database) -> None:
    lab, report = database.lab, database.report
    former, *standbys = database.roles()
    insert_rows(lab, former, "waking")
    timeline = postgresql.api(lab, former, "patroni")["timeline"]
    with faults.frozen(lab, former, "patroni"):
        successor = cut_power_at_promotion(lab, standbys, timeline + 1)
        (third,) = set(standbys) - {successor}
        patroni(lab, "stop", third)  # It would take the lock first.
        wait_for_lock(lab, third, None)
        row = json.loads(etcdcluster.get(lab, third, "/service/keel/history") or "")[-1]
        report.expect(successor not in row, f"only the guard has ended the timeline: {row}")
        # The server stays a primary. After SIGCONT, Patroni's cache would decide by chance.
        lab.exec(former, ["systemctl", "kill", "--kill-whom=main", "--signal=KILL", "patroni"])
    wait_for_line(lab, former, f"My timeline {timeline} is behind")
    patroni(lab, "start", third)
    expect_check(lab, report, third, "primary", "critical", f"only {successor} can have")
    lab.start(successor)
    expect_rows(database, "waking")


def unread_bytes(lab: Lab, name: Name) -> dict[str, int]:
    """Return what waits on each of Patroni's connections to etcd, by the local port."""
    lines = lab.exec(name, ["ss", "-Htnp", "dport = :2379"]).stdout.splitlines()
    rows = (line.split() for line in lines if '"patroni"' in line)
    return {row[3].rpartition(":")[2]: int(row[1]) for row in rows}


@contextmanager
def delayed_watch(lab: Lab, primary: Name) -> Iterator[None]:
    """Hold back etcd's events for a Patroni that hangs. It would read them in time by chance."""
    ports: list[str] = []

    def finds_watch() -> bool:
        before = unread_bytes(lab, primary)
        insert_rows(lab, primary, "watch")  # The standbys publish their new positions.
        time.sleep(2)
        ports[:] = [
            port for port, size in unread_bytes(lab, primary).items() if size > before[port]
        ]
        return len(ports) == 1

    lab.wait(finds_watch, PATIENCE_SECONDS, "an event for Patroni's watch")
    # The replies to keepalives are shorter, and keep the connection open.
    chain = f"type filter hook input priority 0; tcp dport {ports[0]} meta length > 120 drop;"
    lab.exec(primary, ["nft", f"table inet watch {{ chain rules {{ {chain} }}; }}"])
    yield
    lab.exec(primary, ["nft", "delete table inet watch"])


def outdated_cache(database: Database) -> None:
    lab, report = database.lab, database.report
    former, *standbys = database.roles()
    insert_rows(lab, former, "cache")
    # The third host must keep its data even before this timer has recorded anything.
    lab.exec(former, ["systemctl", "stop", "postgresql-repair.timer", "postgresql-repair"])
    with ExitStack() as after_waking:
        with faults.frozen(lab, former, "patroni"):
            after_waking.enter_context(delayed_watch(lab, former))
            successor = postgresql.wait_for_primary(lab, standbys)
            (third,) = set(standbys) - {successor}
            local(lab, successor, "insert into commits values ('successor', 0);" * COMMITS)
            lab.kill(successor)
            patroni(lab, "stop", third)  # It would hold the lock for half a minute at a time.
            wait_for_lock(lab, third, None)
        wait_for_lock(lab, third, former)
    report.expect(count_rows(lab, former, "successor") == 0, f"{former} has the lock back")
    patroni(lab, "start", third)
    wait_for_line(lab, third, "not rewound, because it may have commits")
    expect_check(lab, report, third, "standbys", "warning", "may have commits")
    lab.exec(former, ["systemctl", "start", "postgresql-repair.timer"])
    lab.start(successor)
    lab.wait(
        lambda: all(faults.copies(lab, name) for name in (third, successor)),
        2 * PATIENCE_SECONDS,
        "the repairs",
    )
    expect_rows(database, "cache")
    page = postgresql.MANUAL.with_stem("postgresql-repair")
    for name in (third, successor):
        expect_check(lab, report, name, "disk", "warning", "may have commits")
        backup.type_manual(lab, name, "passed-over", page)
        rows = count_rows(lab, name, "successor", "port=5433")
        report.expect(rows == COMMITS, f"{name} has kept {rows} of {successor}'s {COMMITS} commits")
        backup.type_manual(lab, name, "pg_ctl stop", page)
    lab.wait(
        lambda: not postgresql.api(lab, former, "config")["keel_passed_over"],
        PATIENCE_SECONDS,
        "both hosts to take part in elections again",
    )
