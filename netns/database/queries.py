"""Runs the queries that guard data against real servers, in states where a wrong column differs.

stories.sh has started a primary on 127.0.0.1, and its standby b on 127.0.0.2.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from keel_postgresql import patroni, sql
from keel_postgresql.backup import server
from keel_postgresql.failover import survey
from keel_postgresql.failover.rule import Report
from keel_postgresql.health import commits
from keel_postgresql.plugin import Problem
from keel_postgresql.repair.primary import Primary
from keel_postgresql.system import System

PRIMARY, STANDBY, OTHER = "127.0.0.1", "127.0.0.2", "127.0.0.3"
HOST = System()
INSERT = "insert into orders values (2)"


def ask(address: str, statement: str) -> Any:
    with sql.connect_to(HOST, address, patroni.read_config(HOST).superuser) as session:
        return next((row[0] for row in session.query(statement)), None)


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def change(address: str, setting: str, value: str) -> None:
    ask(address, f"alter system set {setting} = '{value}'")
    ask(address, "select pg_reload_conf()")
    until(lambda: ask(address, f"show {setting}") == value)


@contextmanager
def stopped(kind: str) -> Iterator[None]:
    pid = ask(STANDBY, f"select pid from pg_stat_activity where backend_type = '{kind}'")
    os.kill(pid, signal.SIGSTOP)
    yield
    os.kill(pid, signal.SIGCONT)


@contextmanager
def unreplayed_commit() -> Iterator[int]:
    """Yield the end of a commit that the standby has on its disk, and has not replayed."""
    ask(STANDBY, "select pg_wal_replay_pause()")
    until(lambda: ask(STANDBY, "select pg_get_wal_replay_pause_state()") == "paused")
    ask(PRIMARY, INSERT)
    end = ask(PRIMARY, "select pg_current_wal_flush_lsn()::text")
    until(lambda: ask(PRIMARY, f"select flush_lsn >= '{end}' from pg_stat_replication"))
    yield sql.position(end)
    ask(STANDBY, "select pg_wal_replay_resume()")


def report_of(address: str, candidate: str) -> Report:
    peer = patroni.Member(name="b", address=address, role="replica", state="running")
    with survey.connect_to_peer(HOST, patroni.read_config(HOST), peer) as session:
        return survey.read_report(HOST, session, "b", candidate)


def current_standbys() -> None:
    config = patroni.read_config(HOST)
    primary = Primary(host=HOST, config=config, name="a", address=PRIMARY, timeline=1, run="")
    with unreplayed_commit():
        assert primary.current_standbys() == set()
    until(lambda: primary.current_standbys() == {"b"})


def reports() -> None:
    assert report_of(PRIMARY, STANDBY).has_other_source
    until(lambda: report_of(STANDBY, PRIMARY).is_final)
    with unreplayed_commit() as end:
        report = report_of(STANDBY, PRIMARY)
        assert report.is_replaying
        assert report.position.offset >= end
    with stopped("startup"):  # This process would end the stream.
        change(STANDBY, "primary_conninfo", f"host={OTHER}")
        assert report_of(STANDBY, OTHER).has_other_source, "only the sender differs"
    until(lambda: report_of(STANDBY, OTHER).is_final)
    assert report_of(STANDBY, PRIMARY).has_other_source, "only the setting differs"
    for name, counts in (("passed-over", False), ("data", True)):
        (HOST.layout.old_data / "earlier" / name).mkdir(parents=True)
        assert report_of(STANDBY, OTHER).has_old_data == counts
    ask(STANDBY, "select pg_promote()")
    assert report_of(STANDBY, OTHER).position.timeline == 2


def complaint_about_commits() -> str | None:
    try:
        with sql.connect_here(HOST) as session:
            commits.require_confirmations(HOST, session)
    except Problem as problem:
        return problem.text
    return None


def waiting_commits() -> None:
    change(PRIMARY, "synchronous_standby_names", "ANY 99 (*)")
    until(lambda: ask(PRIMARY, "select sync_state from pg_stat_replication") == "quorum")
    assert complaint_about_commits() == "Commits wait, because no standby can confirm them"
    change(PRIMARY, "synchronous_standby_names", "ANY 1 (b)")
    change(STANDBY, "recovery_min_apply_delay", "500ms")
    loop = f"do $$ begin loop {INSERT}; commit; end loop; end $$"
    client = subprocess.Popen(["psql", "-c", "set synchronous_commit = remote_apply", "-c", loop])
    until(lambda: ask(PRIMARY, commits.WAITING))
    assert complaint_about_commits() is None
    with stopped("walreceiver"):
        time.sleep(2)
        HOST.sleep = write_more_log  # type: ignore[method-assign]
        assert complaint_about_commits() == "A commit has waited over 10 s for a standby"
    client.kill()


def write_more_log(seconds: float) -> None:
    """The primary then sends log that the standby does not store."""
    ask(PRIMARY, f"set synchronous_commit = local; {INSERT}")
    time.sleep(seconds)


def followed_timeline() -> None:
    """pg_receivewal streams and stores the log, but replays nothing."""
    pid = ask(PRIMARY, "select pid from pg_stat_activity where backend_type = 'archiver'")
    os.kill(pid, signal.SIGSTOP)
    (HOST.layout.wal / "archive_status/00000002.history.ready").touch()
    assert not server.awaits_standby(HOST)
    change(STANDBY, "primary_conninfo", "")
    Path("/tmp/received").mkdir()
    client = subprocess.Popen(["pg_receivewal", "--synchronous", "--directory=/tmp/received"])
    flushing = "select string_agg(application_name, '') from pg_stat_replication"
    flushing += " where flush_lsn is not null and state = 'streaming'"
    until(lambda: ask(PRIMARY, flushing) == "pg_receivewal")
    assert server.awaits_standby(HOST)
    client.kill()


if __name__ == "__main__":
    globals()[sys.argv[1]]()
