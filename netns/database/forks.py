"""Compares a real standby's last commit with a primary that starts from an older copy.

forks.sh has prepared this host's standby, and its primary on 127.0.0.2. Both are stopped.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from keel_postgresql import patroni, sql
from keel_postgresql.failover import history, hold, survey
from keel_postgresql.failover.history import Finding, Standby
from keel_postgresql.failover.rule import Commit
from keel_postgresql.host import Process
from keel_postgresql.system import System

PRIMARY, STANDBY = "127.0.0.2", "127.0.0.1"
INSERT = "insert into orders values (2)"
STREAMS = "select count(*) from pg_stat_replication where state = 'streaming'"


class WithoutSystemd(System):
    def processes(self, unit: str) -> list[Process]:
        assert unit == "patroni.service"
        if not (self.layout.data / "postmaster.pid").exists():
            return []
        query = "select pid from pg_stat_activity where backend_type = 'walreceiver'"
        pid = ask(STANDBY, query)
        return [Process(pid=pid, title="postgres: keel: walreceiver", seconds=0)] if pid else []


HOST = WithoutSystemd()
CONFIG = patroni.read_config(HOST)
DATA = {STANDBY: HOST.layout.data, PRIMARY: HOST.layout.data.with_name("keel-test")}
SNAPSHOT = Path("/tmp/snapshot")


def ask(address: str, statement: str) -> Any:
    with sql.connect_to(HOST, address, CONFIG.superuser) as session:
        return next((row[0] for row in session.query(statement)), None)


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def control(address: str, verb: str, *options: str) -> None:
    log = f"/tmp/log-{address}"
    subprocess.run(["pg_ctl", verb, "-D", DATA[address], "-l", log, *options], check=True)


def start_primary(keeps_times: str = "on") -> None:
    control(PRIMARY, "start", "-o", f"--track_commit_timestamp={keeps_times}")


def start_standby() -> None:
    control(STANDBY, "start")
    until(lambda: ask(PRIMARY, STREAMS))


def commit(times: int = 1, level: str = "remote_apply") -> None:
    with sql.connect_to(HOST, PRIMARY, CONFIG.superuser) as session:
        session.query(f"set synchronous_commit = {level}")
        for _ in range(times):
            session.query(INSERT)


def standby() -> Standby:
    found = history.read_standby(HOST)
    assert found
    return found


def finding(wanted: Commit) -> Finding:
    with history.connect(HOST, CONFIG, PRIMARY) as session:
        return history.look_for(session, wanted)


def take_snapshot_and_commit() -> None:
    start_primary()
    shutil.copytree(DATA[PRIMARY], SNAPSHOT, ignore=shutil.ignore_patterns("postmaster.pid"))
    start_standby()
    commit(20)


def go_back() -> None:
    control(PRIMARY, "stop", "--mode=immediate")
    shutil.rmtree(DATA[PRIMARY])
    shutil.move(SNAPSHOT, DATA[PRIMARY])
    start_primary()


def is_confirmed() -> bool:
    """A canceled commit would count as a success."""
    psql = ["psql", f"host={PRIMARY} user=a password=a dbname=postgres", "-c", INSERT]
    return subprocess.run(["timeout", "-sKILL", "2", *psql], check=False).returncode == 0


def lost_commit() -> None:
    """No pass of the timer follows the snapshot, so the standby's restore_command must act."""
    take_snapshot_and_commit()
    members = (
        f'{{"members": [{{"name": "p", "host": "{PRIMARY}", "role": "leader", "state": ""}}]}}'
    )
    Path("/tmp/patroni/cluster").write_text(members)
    hold.tend(HOST, CONFIG)
    assert not hold.read(HOST)
    last = standby()
    go_back()
    assert not is_confirmed()
    until(lambda: hold.read(HOST) == hold.Hold(commit=last.commit, is_in_log=True))
    report = survey.read_own_report(HOST, CONFIG)
    assert (report.is_barred, report.is_replaying) == (True, False)
    commit(30, "local")  # The primary gives the commit's ID to another transaction.
    assert finding(last.commit) is Finding.MISSING
    control(STANDBY, "stop")
    hold.release(HOST)  # A stopped standby finds the same in its log.
    hold.compare_before_start(HOST, CONFIG, with_lock="")
    assert hold.read(HOST) == hold.Hold(commit=last.commit, is_in_log=True)
    subprocess.run(["pg_ctl", "start", "-D", DATA[STANDBY], "-p", "/tmp/server"], check=True)
    until(lambda: ask(STANDBY, "select count(*) from orders") == 21)
    assert not is_confirmed()


def overwritten_commit() -> None:
    """The standby has never compared, so it connects again until the timer holds it."""
    take_snapshot_and_commit()
    go_back()
    until(lambda: ask(PRIMARY, STREAMS))
    assert is_confirmed()
    hold.tend(HOST, CONFIG)
    assert hold.read(HOST) == hold.Hold(commit=standby().commit, is_in_log=False)
    ask(PRIMARY, "select pg_switch_wal()")  # The primary remembers the standby's old position.
    assert not is_confirmed()
    assert ask(STANDBY, "select count(*) from orders") == 21


def no_false_fork() -> None:
    start_primary("off")
    start_standby()
    commit()
    assert history.read_standby(HOST) is None
    control(PRIMARY, "stop")
    start_primary()
    until(lambda: ask(PRIMARY, STREAMS))
    commit()
    last = standby()
    assert finding(last.commit) is Finding.PRESENT

    ask(PRIMARY, "checkpoint")
    until(lambda: ask(PRIMARY, "select replay_lsn = pg_current_wal_lsn() from pg_stat_replication"))
    control(STANDBY, "restart")
    assert standby().commit == last.commit
    control(STANDBY, "stop")

    for keeps_times in ("off", "on"):  # The primary forgets all times.
        control(PRIMARY, "stop")
        start_primary(keeps_times)
        assert finding(last.commit) is Finding.UNKNOWN

    control(PRIMARY, "stop")
    (DATA[PRIMARY] / "standby.signal").touch()
    start_primary()
    unacknowledged = replace(last, commit=replace(last.commit, xid=last.commit.xid + 5))
    assert finding(unacknowledged.commit) is Finding.UNKNOWN
    control(PRIMARY, "promote")
    assert history.has_forked(HOST, CONFIG, unacknowledged, PRIMARY)
    later = replace(last.position, offset=last.position.offset + 100_000)
    assert not history.has_forked(HOST, CONFIG, replace(unacknowledged, position=later), PRIMARY)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
