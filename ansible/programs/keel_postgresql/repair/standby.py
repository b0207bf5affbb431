"""Takes the next step for this host's standby, if it is stuck.

A stuck standby first reads the backups' archive, and then gets a new copy of the database.
policy.py has the decisions. Patroni's remove_data_directory_* settings would delete the data before
a copy exists, and cover only a failed rewind.
"""

from __future__ import annotations

import re
from dataclasses import asdict

from keel_postgresql import patroni, timer_state as state
from keel_postgresql.failover import record
from keel_postgresql.host import MB, Failure, Host, Process, SqlError
from keel_postgresql.patroni import PATRONICTL, Config, Document
from keel_postgresql.repair import policy, replace
from keel_postgresql.repair.policy import Refusal, Stall, Step
from keel_postgresql.repair.primary import Primary, find_healthy
from keel_postgresql.repair.replace import TOPIC

# A standby whose log is gone connects again and again, and seems to stream for a moment each time.
SETTLED_SECONDS = 10


def find_process(host: Host, pattern: str) -> Process | None:
    """Return a process of Patroni's unit whose title matches."""
    processes = host.processes("patroni.service")
    return next((one for one in processes if re.search(pattern, one.title)), None)


def works(host: Host, status: Document) -> bool:
    """Return whether this host is the primary, or streams."""
    if status.get("replication_state") == "streaming":
        receiver = find_process(host, "^postgres: keel: walreceiver")
        return receiver is not None and receiver.seconds > SETTLED_SECONDS
    return (status.get("role"), status.get("state")) == ("primary", "running")


def has_returned(host: Host, config: Config, status: Document) -> bool:
    """A host that was passed over also seems to stream while it asks for an ended timeline."""
    try:
        known = record.read(host, config.api)
    except Failure:
        return True  # Without etcd, no repair begins.
    if config.name not in known.passed_over:
        return True
    if not known.last or status.get("timeline") != known.last.timeline:
        return False
    primary = find_healthy(host, config)
    if not primary or known.is_former(primary.promotion):
        return False
    record.note_return(host, config, known)
    return True


def observe_stall(host: Host, primary: Primary, status: Document) -> Stall | None:
    """Return where the standby stands, or None while it works without showing a position."""
    is_copying = status["state"] == "creating replica"
    if is_copying or find_process(host, "/pg_rewind |/postgres --single"):
        return None
    startup = find_process(host, "^postgres: keel: startup")
    if startup and startup.title.endswith(" waiting"):
        # The server connects to the primary again only when the replay needs more log.
        line = "This standby's replay waits for a query, as max_standby_streaming_delay allows."
        state.say(host, TOPIC, line)
        return None
    position = status.get("xlog", {}).get("replayed_location") or 0
    if startup and not position:
        # Until the server accepts connections, only the title shows its segment, which has 1 MB.
        if segment := re.search(r"[0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})", startup.title):
            position = (int(segment[1], 16) << 32) + int(segment[2], 16) * MB
        elif startup.seconds > SETTLED_SECONDS:
            return None  # After a crash, the server first syncs all its files.
    return Stall(primary=primary.run, position=position, since=host.monotonic())


def stalled_seconds(host: Host, now: Stall) -> float:
    """Store the observation, and return how long the standby has been stuck."""
    before = state.load(host, state.STALL)
    stall = policy.current_stall(Stall(**before) if before else None, now)
    state.store(host, state.STALL, asdict(stall))
    return now.since - stall.since


def end_repair(host: Host) -> None:
    state.forget(host, state.STALL, state.READ_ARCHIVE)


def take_step(host: Host, config: Config) -> None:
    """Raises Refusal, Failure, SqlError and OSError."""
    if host.layout.hold.exists():
        end_repair(host)
        return
    replace.delete_old_data(host, config)
    status = patroni.document(host, config.api, "/patroni")
    if works(host, status) and has_returned(host, config, status):
        end_repair(host)
        state.forget(host, TOPIC)
        replace.forget_old_copies(host)
        return
    is_paused = status.get("pause") or status.get("xlog", {}).get("paused")
    has_data = any(host.layout.data.glob("*"))  # Patroni fills an empty directory by itself.
    primary = find_healthy(host, config) if status and has_data and not is_paused else None
    stall = (
        observe_stall(host, primary, status) if primary and primary.name != config.name else None
    )
    if not primary or not stall:
        end_repair(host)
        return
    if status["state"] == "starting":
        # After a rewind from an idle primary, the start may wait for that primary's next record.
        primary.query("set synchronous_commit = local; select pg_current_xact_id()")
    has_control_file = (host.layout.data / "global/pg_control").exists()
    step = policy.next_step(stalled_seconds(host, stall), has_control_file=has_control_file)
    # Neither the archive nor a copy restores a missing directory.
    if step is not Step.WAIT:
        primary.require_directories()
    if step is Step.COPY and replace.copy_database(host, primary):
        end_repair(host)
    elif step is Step.READ_ARCHIVE and config.has_archive:
        state.path(host, state.READ_ARCHIVE).touch()
        line = f"This standby gets no log from {primary.name}. Trying the backups' archive."
        state.say(host, TOPIC, line)


def tend(host: Host, config: Config) -> None:
    try:
        take_step(host, config)
    except Refusal as refusal:
        hint = f"{refusal.hint}. The repair then continues"
        if not refusal.hint:
            hint = (
                "read `journalctl -u patroni`, and remove the cause. To give up this host's data,"
                " with any commits that no other host has, run"
                f" `{PATRONICTL} reinit --force keel {config.name}`"
            )
        state.say(host, TOPIC, f"The repair refuses, because {refusal}. Hint: {hint}.")
    except (Failure, SqlError, OSError) as error:
        end_repair(host)
        state.say(host, TOPIC, f"The repair waits: {' '.join(str(error).split())}")
