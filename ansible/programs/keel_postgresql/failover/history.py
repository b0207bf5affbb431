"""Finds out whether a primary has a standby's last commit.

A primary that resumes from a snapshot with its memory keeps its timeline, its lock and its boot, so
neither Patroni nor the guard notices anything. It then gives the IDs of the lost transactions to
new ones. With `track_commit_timestamp`, a commit is identified by its ID and its time.

Invariants:
* An error is no answer. It reaches the caller, unless it says that the setting is off.
* A commit whose time the primary has not kept is neither present nor missing.
* A commit after the point at which the primary has left a timeline is no sign of a fork, because a
  former primary usually has unacknowledged commits. record.py covers the others.
"""

from __future__ import annotations

import re
from contextlib import AbstractContextManager
from dataclasses import dataclass
from enum import Enum, auto

from keel_postgresql import sql
from keel_postgresql.failover import own_log
from keel_postgresql.failover.rule import Commit, Position
from keel_postgresql.host import Host, Session, SqlError
from keel_postgresql.patroni import Config

# Such a connection does not compete with the applications for max_connections. A dead primary is
# given up soon, because a promotion waits until the standby's restore_command has ended.
KEYWORDS = {
    "replication": "database",
    "application_name": "postgresql-history",
    "tcp_user_timeout": "3000",
}
TIME = "to_char(pg_xact_commit_timestamp({}) at time zone 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')"
# A server knows its last commit only if it has replayed one since its start.
LAST_COMMIT = f"""
    select xid::text, {TIME.format("xid")}, pg_last_wal_replay_lsn()::text,
        current_setting('primary_conninfo')
    from coalesce((pg_last_committed_xact()).xid,
                  nullif((pg_control_checkpoint()).newest_commit_ts_xid, '0')) as xid
    where pg_is_in_recovery()
"""  # noqa: S608
IS_OFF = "55000"
"""The error of a standby whose primary lacks the setting."""
ROLE = """select pg_is_in_recovery(), current_setting('track_commit_timestamp')::bool,
    pg_snapshot_xmax(pg_current_snapshot())::text"""
COMMIT_TIME = f"select {TIME.format('%s::xid')}"
OUTCOME = "select pg_xact_status(%s::xid8)"
WRAP = 1 << 32


class Finding(Enum):
    PRESENT = auto()
    MISSING = auto()
    UNKNOWN = auto()


@dataclass(frozen=True, kw_only=True)
class Standby:
    commit: Commit
    """The last one that the standby has."""
    position: Position
    """The end of that commit, or a later position of the standby."""
    source: str = ""
    """The address from which the standby takes its log, if any."""


def read_standby(host: Host) -> Standby | None:
    """Return None if this host's server is a primary, or has no time to show. Raises SqlError."""
    quiet = sql.options(["log_min_messages=panic"])  # IS_OFF would be logged at every pass.
    sockets = str(host.layout.sockets)
    with host.connect(seconds=20, host=sockets, options=quiet, **KEYWORDS) as session:
        try:
            rows = session.query(LAST_COMMIT)
        except SqlError as error:
            if error.code == IS_OFF:
                return None
            raise
        if not rows or rows[0][1] is None:
            return None
        ((xid, time, offset, setting),) = rows
        ((_, timeline, *_),) = session.query("IDENTIFY_SYSTEM")
    return Standby(
        commit=Commit(xid=int(xid), time=time),
        position=Position(int(timeline), sql.position(offset)),
        source=next(iter(sql.hosts_in(setting)), ""),
    )


def read_server_or_log(host: Host) -> Standby | None:
    """Read the log only if the server is down. Raises SqlError and Failure."""
    try:
        return read_standby(host)
    except SqlError as error:
        if not sql.is_down(error):
            raise
    last = own_log.last_commit(host)
    return Standby(commit=last[0], position=last[1]) if last else None


def connect(host: Host, config: Config, address: str) -> AbstractContextManager[Session]:
    return sql.connect_to(host, address, config.superuser, **KEYWORDS)


def look_for(primary: Session, commit: Commit) -> Finding:
    """Raises SqlError. A server that has not been promoted may lag, and proves nothing."""
    ((is_standby, keeps_times, next_id),) = primary.query(ROLE)
    if is_standby:
        return Finding.UNKNOWN
    if keeps_times and (time := primary.query(COMMIT_TIME, str(commit.xid))[0][0]):
        return Finding.PRESENT if time == commit.time else Finding.MISSING
    age = (int(next_id) - commit.xid) % WRAP
    if not 0 < age < WRAP // 2:  # No transaction with this ID or a later one has ended.
        return Finding.MISSING
    ((outcome,),) = primary.query(OUTCOME, str(int(next_id) - age))
    return Finding.MISSING if outcome in ("aborted", "in progress") else Finding.UNKNOWN


def claims(primary: Session, position: Position) -> bool:
    """Return whether the primary's timelines include this position. Raises SqlError."""
    ((_, timeline, *_),) = primary.query("IDENTIFY_SYSTEM")
    if int(timeline) <= position.timeline:
        return int(timeline) == position.timeline
    ((_, ends),) = primary.query(f"TIMELINE_HISTORY {int(timeline)}")
    found = re.search(rf"^{position.timeline}\t(\S+)", ends, re.MULTILINE)
    return found is not None and position.offset <= sql.position(found[1])


def has_forked(host: Host, config: Config, standby: Standby, address: str) -> bool:
    """Return whether the primary at this address has lost the standby's commit. Raises SqlError."""
    with connect(host, config, address) as primary:
        is_missing = look_for(primary, standby.commit) is Finding.MISSING
        return is_missing and claims(primary, standby.position)
