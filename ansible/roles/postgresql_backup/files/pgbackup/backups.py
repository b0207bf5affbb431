"""The timer's pass: it notes the newest backup, completes the archive, and makes backups.

Invariants:
* Only the primary with Patroni's lock makes a backup, or completes the archive.
* A primary counts only the backups of its own history.
* A new primary compares the archive with its own history, so it finds a gap without help from the
  host that has left the gap.
* Backups expire only after a new one without damaged pages.
* Only the playbook initializes a repository. A directory that has lost its mount stays empty.
"""

from __future__ import annotations

import contextlib
import fcntl
import functools
import time
from dataclasses import asdict, dataclass

from . import host, leadership, pages, policy
from .host import CONFIG, FAILED, GAP, HOUR, PROGRAM, STATE, WAL, Backup, Failure

RETRY_SECONDS = 120
NEEDS_RESTART = (
    "PostgreSQL archives no log until it has restarted. "
    "Hint: run the playbook keel.cluster.postgresql_update."
)
NEEDS_STANDBY = (
    "A new primary archives no log until a standby streams from it. "
    "Hint: run `keel mesh checks postgresql-standbys`. Until then, `pg_dumpall` can save the data."
)


@dataclass(kw_only=True)
class Known:
    """What the last passes have seen. The checks read only this, and never the repository."""

    read_at: float = 0
    newest_start: float = 0
    newest_is_damaged: bool = False
    compared_timeline: str = ""
    backup_failed_at: float = 0
    must_expire: bool = False
    error: str = ""

    @staticmethod
    def load() -> Known:
        return Known(**host.load("repository.json"))

    def store(self) -> None:
        host.store("repository.json", asdict(self))


def archives() -> bool:
    return host.sql("show archive_mode") != "off"


def leading_segment() -> str | None:
    """Return the segment that this host writes, or None unless it leads the cluster."""
    segment = host.primary_segment()
    return segment if segment and leadership.has_lock() else None


def awaits_standby() -> bool:
    """Return whether pgbackrest-push holds back this host's timeline."""
    if not any(name.endswith(".history") for name in host.waiting_files()):
        return False
    query = "select 1 from pg_stat_replication where state = 'streaming' and replay_lsn is not null"
    return not host.sql(query)


def own_history(segment: str) -> list[policy.Fork]:
    is_first = int(segment[:8], 16) == 1
    return policy.parse_history("" if is_first else (WAL / f"{segment[:8]}.history").read_text())


def initialize() -> None:
    """Assign an unused repository to the database, if this host is the primary."""
    if not host.primary_segment() or host.catalog().database is not None:
        return
    # The archiver already tries the repository, and holds a lock that stanza-create does not wait
    # for. Nothing else writes before the stanza exists, so a separate lock is safe.
    host.pgbackrest("stanza-create", f"--lock-path={STATE}/create.lock")
    host.say("Created the repository.")


def tend(*, at_once: bool, force: bool = False, full: bool = False) -> None:
    """Run a pass. With `force`, make a backup even if none is due. Raises Failure."""
    with (STATE / "pass.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if not at_once:
                return
            host.say("Waiting for the backup that is running.")
            fcntl.flock(lock, fcntl.LOCK_EX)
        known, segment = Known.load(), leading_segment()
        if force and not segment:
            raise Failure(
                f"This host is not the primary. Hint: run `{PROGRAM} backup` on the leader "
                "in `patronictl -c /etc/patroni/config.yml list`."
            )
        if force and not archives():
            raise Failure(NEEDS_RESTART)
        if force and awaits_standby():
            raise Failure(NEEDS_STANDBY)
        if not at_once and not has_work(known, segment, host.modified(GAP), time.time()):
            return
        try:
            work(known, segment, force=force, full=full)
            known.error = ""
        except Failure as failure:
            known.error = str(failure)
            raise
        finally:
            known.store()


def has_work(known: Known, segment: str | None, gap: float, now: float) -> bool:
    if 0 <= now - known.backup_failed_at < RETRY_SECONDS:
        return False
    return (
        bool(known.error)
        or (known.must_expire and segment is not None)
        or not 0 <= now - known.read_at < HOUR
        or policy.is_due(known.newest_start, gap if segment else 0, now)
        or (segment is not None and segment[:8] != known.compared_timeline)
    )


def read(known: Known, segment: str | None) -> list[Backup]:
    """Return the backups. On the primary, leave out those from which its log does not descend."""
    found = host.catalog()
    backups = found.backups
    if segment:
        timeline, history = int(segment[:8], 16), own_history(segment)
        backups = [one for one in backups if policy.descends(timeline, history, one)]
    known.read_at = time.time()
    known.newest_start = backups[-1].start if backups else 0
    known.newest_is_damaged = bool(backups) and backups[-1].has_damaged_pages
    if found.database is None:
        raise Failure(
            "The repository is empty. Hint: if it is a directory, mount the same storage on every "
            "host. Then run the playbook keel.cluster.postgresql."
        )
    return backups


def work(known: Known, segment: str | None, *, force: bool, full: bool) -> None:
    backups = read(known, segment)
    if not segment or not archives():
        return
    if backups and segment[:8] != known.compared_timeline:
        send_inherited(backups[-1], segment)
    if awaits_standby():
        return
    if backups and segment[:8] != known.compared_timeline:
        complete_archive(backups[-1], segment)
    known.compared_timeline = segment[:8]
    known.store()
    if force or policy.is_due(known.newest_start, host.modified(GAP), time.time()):
        kind = "full" if full else policy.next_type(backups, time.time())
        back_up(known, segment, kind, force=force)
    if known.must_expire and not known.newest_is_damaged:
        expire()
    known.must_expire = False


def back_up(known: Known, segment: str, kind: str, *, force: bool) -> None:
    host.say("Making a backup.")
    if force and (error := host.archive_error()):
        host.say(f"The backup waits up to 15 minutes for archiving, which has failed: {error}")
    FAILED.unlink(missing_ok=True)  # The repository responds, so the archiver need not pause.
    time.sleep(1)  # The time of a backup's start is rounded down, and must lie after the gap.
    try:
        # A backup waits for its log, which may be at the end of a long queue.
        options = (f"--type={kind}", "--archive-timeout=900", "--no-expire-auto")
        output = host.pgbackrest("backup", *options, seconds=None, guard=leadership.required)
    except Failure:
        known.backup_failed_at = time.time()
        raise
    known.backup_failed_at = 0
    known.must_expire = True
    for warning in host.warnings(output):
        host.say(f"pgBackRest warns: {warning}")
    made = read(known, segment)[-1]
    host.say(f"Created the backup {made.label}.")
    pages.note(made)


def expire() -> None:
    """Delete the backups that are too old, unless postgresql_backup_options has another rule."""
    configured = host.options_of(CONFIG.read_text())
    if configured.get("expire-auto") == "n":
        return
    options = []
    if configured["repo1-retention-full-type"] == "time":
        days = int(configured["repo1-retention-full"])
        count = policy.full_backups_to_keep(host.catalog().backups, days)
        options = ["--repo1-retention-full-type=count", f"--repo1-retention-full={count}"]
    host.pgbackrest("expire", *options, seconds=None, guard=leadership.required)


def send_inherited(backup: Backup, segment: str) -> None:
    """Send the former primary's last segments, which are the likely gap.

    PostgreSQL never archives the segments that it has received as a standby, even if the former
    primary has died before it could archive them. complete_archive() covers whatever fails here,
    but needs a standby, and over SFTP its listing costs a round trip for each file.
    """
    held_back = {name[:8] for name in host.waiting_files() if name.endswith(".history")}
    inherited = [
        name
        for name in policy.needed_files(backup, segment, own_history(segment))
        if name[:8] not in {segment[:8], *held_back}
        and not name.endswith(".history")
        and (WAL / name).exists()
    ]
    with contextlib.suppress(Failure):
        while inherited and send(inherited.pop()):
            GAP.touch()


def complete_archive(backup: Backup, segment: str) -> None:
    """Note a gap since this backup, and send the missing files that this host still has."""
    history = own_history(segment)
    # The queue is read first, so that a file that leaves it meanwhile is found in the archive.
    waiting = host.waiting_files()
    archived = functools.lru_cache(maxsize=1)(host.archived)
    for name in policy.needed_files(backup, segment, history):
        if name in waiting or name in archived("" if name.endswith(".history") else name[:16]):
            continue
        GAP.touch()
        if (WAL / name).exists():
            send(name)


def send(name: str) -> bool:
    """Archive a file of this host's log, and return whether the archive lacked that file."""
    if "already exists" in host.pgbackrest("archive-push", "--no-archive-async", WAL / name):
        return False
    host.say(f"Archived {name}, which the former primary had left.")
    return True


def flush() -> None:
    """Archive the commits up to now, if this host is the primary. Raises Failure."""
    if leading_segment() and archives():
        # A restore to a time ends at the first commit after that time, so there must be one.
        host.sql("set synchronous_commit = local; select pg_current_xact_id();")
        host.pgbackrest("check")


def summary(backups: list[Backup]) -> str:
    if not backups:
        advice = f"Hint: run `{PROGRAM} backup` on the primary." if archives() else NEEDS_RESTART
        return f"The database has no backup yet. {advice}"
    damage = ", and has damaged pages" if backups[-1].has_damaged_pages else ""
    return (
        f"The newest backup began at {host.shown(backups[-1].start)}{damage}. "
        f"A restore can go back to {host.shown(backups[0].stop + 1)}."
    )
