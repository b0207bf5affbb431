"""No commit is lost when a standby is slow, and a failover still happens during a bulk write. A
primary with a full disk hands over once, unless its standbys are full too. Long work raises no
alarm."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster, postgresql, postgresql_faults as faults
from netns.steps.postgresql import AS_POSTGRES, DATA, LOCAL_PORT, PATRONICTL
from netns.steps.postgresql_faults import HOSTS, Database, patroni
from netns.steps.postgresql_maintenance import expect_check

NAME = "postgresql_slow_full"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = faults.FAMILY
NAT = faults.NAT
SAVED = faults.install

DISK_MB = 1000
BULK_MB = 40
COMMITS = 20
WATCH_SECONDS = 75
"""Longer than a failover, and than the time between two runs of keel's checks."""
INDEX_BUILD = f"""
create function slowly(integer) returns integer immutable language plpgsql
    as 'begin perform pg_sleep(1); return $1; end';
create table numbers as select generate_series(1, {WATCH_SECONDS}) as number;
create index on bulk (md5(note));
create index on numbers (slowly(number));
"""
BATCH = "insert into commits select 'batch', generate_series(1, 5000); select pg_sleep(5);\n"
REPORT = f"select count(*), pg_sleep({WATCH_SECONDS}) from bulk"
# A server that has run for a while has spare segments, so it needs no room for its log.
SPARE_LOG = "select pg_current_xact_id(), pg_switch_wal();" * 30 + "checkpoint;"
# A crash ends all sessions and deletes these caches, which the next session must write again.
AS_AFTER_CRASH = f"""
\\! rm -f {DATA}/global/pg_internal.init {DATA}/base/*/pg_internal.init
\\! cat /dev/zero >>{faults.FILLER}.rest
select pg_terminate_backend(pid) from pg_stat_activity
    where backend_type = 'client backend' and pid <> pg_backend_pid();
"""


def run(lab: Lab, report: Report) -> None:
    database = faults.set_up(lab, report)
    faults.add_disks(database, DISK_MB)
    for step in (
        long_work,
        slow_standby,
        slow_standby_alone,
        failover_in_bulk_write,
        both_standbys_lost,
        all_disks_full,
        refusing_primary,
        bulk_write_on_full_disk,
        hanging_shutdown,
    ):
        step(database)


def local(lab: Lab, name: Name, statement: str) -> str:
    return postgresql.sql(lab, name, statement, target="postgres")


def commit(lab: Lab, primary: Name, label: str) -> None:
    local(lab, primary, f"insert into commits values ('{label}', 0);\n" * COMMITS)


def count(lab: Lab, name: Name, label: str) -> int:
    return int(local(lab, name, f"select count(*) from commits where writer = '{label}'"))


def expect_commits(database: Database, name: Name, label: str) -> None:
    found = count(database.lab, name, label)
    database.report.expect(found == COMMITS, f"{label}: {name} has {found} of {COMMITS} commits")


def is_promoted(lab: Lab, name: Name) -> bool:
    """A host may have the lock while it is still a standby, so ask its server."""
    argv = [*AS_POSTGRES, "psql", "-Atc", "select pg_is_in_recovery()"]
    return lab.exec(name, argv, check=False).stdout.strip() == "f"


def wait_for_promotion(database: Database, names: Sequence[Name]) -> Name:
    has_role = partial(is_promoted, database.lab)
    seconds = database.lab.wait(lambda: any(map(has_role, names)), PATIENCE_SECONDS, "a promotion")
    (primary,) = filter(has_role, names)
    database.report.note(f"{primary} is promoted after {seconds:.0f} s")
    return primary


def wait_for_quorum(lab: Lab, name: Name, standbys: str) -> None:
    """Wait until Patroni's key `sync` has this JSON value for the standbys."""
    text = f'"sync_standby":{standbys}'
    read = partial(etcdcluster.get, lab, name, "/service/keel/sync")
    lab.wait(lambda: text in (read() or ""), PATIENCE_SECONDS, text)


@contextmanager
def throttled(lab: Lab, directions: Sequence[tuple[Name, Name]]) -> Iterator[None]:
    usual = lab.state().qualities
    for pair in directions:
        lab.set_direction(*pair, replace(usual[pair], rate=faults.SLOW_RATE))
    yield
    for pair in directions:
        lab.set_direction(*pair, usual[pair])


@contextmanager
def writing(database: Database, name: Name) -> Iterator[postgresql.Writer]:
    """Expect that an application on this host commits again afterwards, and has lost nothing."""
    (writer,) = postgresql.start_writers(database.lab, [name], target=LOCAL_PORT)
    try:
        yield writer
        writer.wait_for_commit()
    finally:
        writer.stop()
    lost, pause = writer.lost(name), writer.longest_pause()
    database.report.expect(not lost, f"lost commits: {lost}; longest pause: {pause:.0f} s")


def failing_checks(lab: Lab, name: Name) -> list[str]:
    found = json.loads(lab.exec(name, ["keel", "mesh", "checks", "--json"], check=False).stdout)
    failing = (one for one in found["checks"] if one["state"] != "ok")
    return [f"{name}: {one['name']}: {one['text']}" for one in failing]


def long_work(database: Database) -> None:
    lab, report = database.lab, database.report
    primary, standby, _ = database.roles()
    report.expect(faults.write_bulk(lab, primary, BULK_MB), f"{BULK_MB} MB are written")
    for name in HOSTS:
        lab.exec(name, ["keel", "mesh", "checks", "--wait", "4m"])
    with ThreadPoolExecutor(3) as pool:
        jobs: list[Future[object]] = [
            pool.submit(local, lab, primary, INDEX_BUILD),
            pool.submit(local, lab, primary, BATCH * (WATCH_SECONDS // 5)),
            # PostgreSQL may cancel a report that holds up the replay.
            pool.submit(lab.exec, standby, [*AS_POSTGRES, "psql", "-c", REPORT], check=False),
        ]
        failing, rounds = [], 0
        while not all(job.done() for job in jobs):
            failing += [line for name in HOSTS for line in failing_checks(lab, name)]
            rounds += 1
        for job in jobs:
            job.result()
    report.expect(not failing, f"in {rounds} rounds during long work, these checks fail: {failing}")
    local(lab, primary, "drop table bulk, numbers")


@contextmanager
def lagging(database: Database, label: str) -> Iterator[list[Name]]:
    """Yield the primary, a stopped standby with the last commits, and a slow one without them."""
    lab, report = database.lab, database.report
    primary, fast, slow = database.roles()
    with throttled(lab, [(name, slow) for name in (primary, fast, faults.STORE)]):
        report.expect(faults.write_bulk(lab, primary, BULK_MB), f"{BULK_MB} MB are written")
        commit(lab, primary, label)
        patroni(lab, "stop", fast)
        time.sleep(faults.REBOOT_SECONDS)
        wait_for_quorum(lab, primary, f'"{slow}"')
        report.expect(count(lab, slow, label) == 0, f"only {primary} and {fast} have the commits")
        yield [primary, fast, slow]
    lab.start(primary)
    expect_commits(database, database.roles()[0], label)


def slow_standby(database: Database) -> None:
    """The fast standby stops for a reboot, the primary loses power, and the standby returns."""
    lab = database.lab
    with lagging(database, "reboot") as (primary, fast, slow):
        lab.kill(primary, fast)
        lab.start(fast)
        expect_commits(database, wait_for_promotion(database, [fast, slow]), "reboot")


def slow_standby_alone(database: Database) -> None:
    """etcd keeps its quorum, so the slow standby is the only candidate of an election."""
    lab = database.lab
    with lagging(database, "alone") as (primary, fast, slow):
        lab.kill(primary)
        time.sleep(WATCH_SECONDS)
        database.report.expect(not is_promoted(lab, slow), f"{slow} is not promoted alone")
        patroni(lab, "start", fast)
        expect_commits(database, wait_for_promotion(database, [fast, slow]), "alone")


def failover_in_bulk_write(database: Database) -> None:
    lab = database.lab
    primary, *standbys = database.roles()
    lags = "select min(pg_current_wal_lsn() - flush_lsn) > 20e6 from pg_stat_replication"
    slowly = throttled(lab, [(primary, name) for name in standbys])
    with writing(database, standbys[0]), slowly:
        with lab.popen(
            primary, [*AS_POSTGRES, "psql", "-c", faults.BULK.format(megabytes=BULK_MB)]
        ):
            lab.wait(lambda: local(lab, primary, lags) == "t", PATIENCE_SECONDS, "a lag of 20 MB")
            time.sleep(5)  # Patroni publishes the primary's position every two seconds.
            lab.kill(primary)
        wait_for_promotion(database, standbys)
    lab.start(primary)


def both_standbys_lost(database: Database) -> None:
    """Neither standby is in Patroni's quorum when the primary dies, and one lacks commits."""
    lab = database.lab
    primary, first, second = database.roles()
    patroni(lab, "stop", first)
    commit(lab, primary, "deserted")
    patroni(lab, "stop", second)
    wait_for_quorum(lab, primary, "null")
    lab.kill(primary)
    patroni(lab, "start", first, second)
    expect_commits(database, wait_for_promotion(database, [first, second]), "deserted")
    postgresql.wait_for_primary(lab, [first, second])
    lab.start(primary)


def all_disks_full(database: Database) -> None:
    lab, report = database.lab, database.report
    primary, *standbys = database.roles()
    local(lab, primary, "drop table if exists bulk; checkpoint")
    leaders = {primary}
    with writing(database, primary):
        for name in (*standbys, primary):
            faults.fill_disk(lab, name)
        report.expect(not faults.write_bulk(lab, primary, BULK_MB, 30), "a bulk write fails")
        deadline = time.monotonic() + faults.HANDOVER_SECONDS
        while time.monotonic() < deadline:
            for name in HOSTS:
                faults.fill_disk(lab, name)  # A checkpoint may have made room.
            leaders.update(name for name in standbys if is_promoted(lab, name))
            time.sleep(2)
        report.expect(leaders == {primary}, f"among full hosts, only {leaders} was the primary")
        for name in HOSTS:
            faults.free_disk(lab, name)


def expect_handover(database: Database, full: Name, writer: postgresql.Writer) -> None:
    """Keep the primary's disk full until another host commits, and then free that disk."""
    lab, report = database.lab, database.report
    others, begun = [name for name in HOSTS if name != full], time.monotonic()

    def has_handed_over() -> bool:
        faults.fill_disk(lab, full, leave_mb=0)  # A checkpoint may have made room.
        return any(is_promoted(lab, name) for name in others)

    lab.wait(has_handed_over, PATIENCE_SECONDS, f"{full} to hand over")
    successor = wait_for_promotion(database, others)
    writer.wait_for_commit()
    seconds = time.monotonic() - begun
    report.expect(seconds <= faults.HANDOVER_SECONDS, f"{successor} commits after {seconds:.0f} s")
    expect_check(lab, report, full, "disk", "critical")
    expect_check(lab, report, full, "standbys", "warning", "disk is full")
    faults.free_disk(lab, full)
    report.expect(database.roles()[0] == successor, f"{full} follows {successor} once it has room")


def refusing_primary(database: Database) -> None:
    """The server answers pg_isready, but refuses every connection."""
    lab, report = database.lab, database.report
    primary, standby, _ = database.roles()
    local(lab, primary, SPARE_LOG)
    with writing(database, standby) as writer:
        faults.fill_disk(lab, primary)
        local(lab, primary, AS_AFTER_CRASH)
        refusal = lab.exec(primary, [*AS_POSTGRES, "psql", "-c", ""], check=False).stderr.strip()
        is_ready = lab.exec(primary, [*AS_POSTGRES, "pg_isready"], check=False).returncode == 0
        report.expect(is_ready and "init file" in refusal, f"{primary} is ready, but: {refusal}")
        expect_handover(database, primary, writer)
    report.expect("Handing over" in faults.repairs(lab, primary), "the journal has the handover")


def bulk_write_on_full_disk(database: Database) -> None:
    """The server may also crash for want of room for its log, and fail to start."""
    lab = database.lab
    primary, standby, _ = database.roles()
    with writing(database, standby) as writer:
        faults.fill_disk(lab, primary)
        database.report.expect(not faults.write_bulk(lab, primary, BULK_MB), "a bulk write fails")
        expect_handover(database, primary, writer)


def hanging_shutdown(database: Database) -> None:
    """On a full disk, the shutdown hangs only at times. With a stopped process, it always hangs."""
    lab = database.lab
    primary, standby, _ = database.roles()
    session = postgresql.Session(lab, primary, target="postgres")
    with writing(database, standby):
        lab.exec(primary, ["kill", "-STOP", session.ask("select pg_backend_pid()")])
        argv = [*PATRONICTL, "switchover", "--force", "--candidate", standby]
        lab.exec(standby, argv, check=False)  # patronictl gives up before Patroni does.
        successor = wait_for_promotion(database, [name for name in HOSTS if name != primary])
    session.close()
    database.report.expect(database.roles()[0] == successor, f"{primary} follows {successor}")
