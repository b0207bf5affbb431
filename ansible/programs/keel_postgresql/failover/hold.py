"""Holds a standby whose last commit the primary has lost, until the operator chooses a history.

PostgreSQL compares only timelines and positions. Such a standby would connect again, confirm new
commits with its old position, and let the primary overwrite its last segment.

Invariants:
* A held standby receives no log, and so confirms no commit. Its restore_command, the role's script
  `await-primary`, does not return, and the script `server` starts it without a source.
* A held standby is neither rewound nor replaced, and needs consent for a promotion.
* A hold never restarts the server, whose memory may have the only copy of the commits.
* A hold ends only if a primary shows the commit, or with the operator's promotion or new copy. The
  mark lies in the data directory, so it outlasts a boot, and disappears with the data.
* A standby compares before it connects to the same primary again, and with any primary before its
  start. The timer finds any other fork, but later: once a standby has connected, the primary has
  its position, and acknowledges all commits up to there, which is less than a segment.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import asdict, dataclass

from keel_postgresql import durable, patroni, sql, timer_state as state
from keel_postgresql.failover import history, own_log
from keel_postgresql.failover.history import Finding, Standby
from keel_postgresql.failover.rule import Commit
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.patroni import Config
from keel_postgresql.repair.policy import Refusal
from keel_postgresql.repair.primary import Primary, find_promoted

TOPIC = "hold"
MANUAL = '"A primary that has lost commits" in docs/postgresql-repair.md'
POLL_SECONDS = 0.5


@dataclass(frozen=True, kw_only=True)
class Hold:
    commit: Commit
    is_in_log: bool
    """Otherwise the primary may have overwritten the commit, and a promotion would lose it."""


def parse(text: str) -> Hold:
    found = json.loads(text)
    return Hold(commit=Commit(**found["commit"]), is_in_log=found["is_in_log"])


def read(host: Host) -> Hold | None:
    try:
        return parse(host.layout.hold.read_text())
    except FileNotFoundError:
        return None


def store(host: Host, hold: Hold) -> None:
    draft = host.layout.hold.with_name(f"{host.layout.hold.name}.{os.getpid()}")
    draft.write_text(json.dumps(asdict(hold)))
    durable.replace(draft, host.layout.hold)


def release(host: Host) -> None:
    if host.layout.hold.exists():
        host.layout.hold.unlink()
        durable.sync(host.layout.data)


def receivers(host: Host) -> list[int]:
    processes = host.processes("patroni.service")
    return [one.pid for one in processes if one.title.startswith("postgres: keel: walreceiver")]


def enforce(host: Host, commit: Commit) -> None:
    """Stop the stream, and then find out what it has left of the log. Raises Failure."""
    store(host, Hold(commit=commit, is_in_log=False))
    while pids := receivers(host):
        for pid in pids:  # SQL cannot end this process.
            host.run(host.layout.bin / "pg_ctl", "kill", "TERM", str(pid))
        host.sleep(POLL_SECONDS)
    last = own_log.last_commit(host)  # A checkpoint may have removed all commits from the log.
    store(host, Hold(commit=commit, is_in_log=last is None or last[0] == commit))


def compare(host: Host, config: Config, standby: Standby, address: str) -> None:
    """Hold this standby if the primary at this address has lost its commit. Raises SqlError."""
    if history.has_forked(host, config, standby, address):
        enforce(host, standby.commit)


def await_answer(host: Host, config: Config, standby: Standby) -> None:
    """Compare with the source, and wait for that host while it has the lock. Raises SqlError.

    The wait delays nothing, because the standby cannot stream from a server that is down, and no
    host is promoted before the lock has moved.
    """
    while True:
        members = patroni.members(host, config)
        has_lock = any(one.role == "leader" and one.address == standby.source for one in members)
        if members and not has_lock:
            return
        try:
            return compare(host, config, standby, standby.source)
        except SqlError as error:
            if not (has_lock and sql.is_down(error)):
                raise
        host.sleep(POLL_SECONDS)


def compare_before_connecting(host: Host) -> None:
    """Run once after a stream has ended. A new source is left to the timer, for a quick failover.

    Raises Failure and SqlError.
    """
    source = state.load(host, state.SOURCE)
    standby = history.read_standby(host)
    if standby and standby.source == source and not read(host):
        await_answer(host, patroni.read_config(host), standby)
    state.forget(host, state.SOURCE)


def compare_before_start(host: Host, config: Config, with_lock: str) -> None:
    """Ask the host with the lock, or else the last source of the log.

    The start cannot wait, because an election may need it.
    """
    with suppress(SqlError, Failure, OSError):
        settings = (host.layout.data / "postgresql.conf").read_text(errors="replace")
        lines = (line for line in settings.splitlines() if line.startswith("primary_conninfo"))
        sources = sql.hosts_in(" ".join(lines))
        if sources and not read(host) and (standby := history.read_server_or_log(host)):
            is_other = with_lock not in ("", config.name)
            compare(host, config, standby, f"{with_lock}.keel" if is_other else sources[0])


def forbids_copy(host: Host, primary: Primary) -> bool:
    """Compare once more before the data is replaced. Raises Refusal, Failure and SqlError."""
    if host.layout.isolation.exists():
        return False  # This host's log is untouched, and the repair keeps it.
    try:
        standby = history.read_server_or_log(host)
    except SqlError as error:
        text = " ".join(str(error).split())
        raise Refusal(f"this standby does not show its last commit ({text})") from None
    if standby:
        compare(host, primary.config, standby, primary.address)
    return host.layout.hold.exists()


def keep_or_release(host: Host, config: Config, hold: Hold) -> None:
    """Raises Failure and SqlError."""
    if receivers(host):  # The server was just about to connect when the hold began.
        enforce(host, hold.commit)
    line = (
        f"This standby has a commit of {hold.commit.time} UTC that the primary has lost. It keeps"
        f" its data, and confirms no commits. Hint: choose a history. See {MANUAL}."
    )
    state.say(host, TOPIC, line)
    if primary := find_promoted(host, config):
        with history.connect(host, config, primary.address) as session:
            finding = history.look_for(session, hold.commit)
        if finding is Finding.PRESENT:
            release(host)
            host.say(f"This standby continues, because {primary.name} has its last commit.")


def watch(host: Host, config: Config) -> None:
    """Raises Failure and SqlError."""
    state.forget(host, TOPIC)
    standby = history.read_standby(host)
    if standby and standby.source:
        compare(host, config, standby, standby.source)
        state.store(host, state.SOURCE, standby.source)


def tend(host: Host, config: Config) -> None:
    # The checks report a server that cannot be asked. No copy begins without an answer.
    with suppress(SqlError):
        try:
            if not read(host):
                watch(host, config)
            if hold := read(host):
                keep_or_release(host, config, hold)
        except (Failure, OSError) as error:
            host.say(f"The comparison with the primary has failed: {error}")
