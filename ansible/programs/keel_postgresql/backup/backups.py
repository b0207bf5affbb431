"""The timer's pass: it notes the newest backup, completes the archive, and makes backups.

Invariants:
* Only the primary with Patroni's lock makes a backup, or completes the archive.
* A primary counts only the backups of its own history.
* Backups expire only after a new one without damaged pages.
* A lost backup leaves pgBackRest's list only through a backup that records the loss.
* Only the playbook initializes a repository. A directory that has lost its mount stays empty.
"""

from __future__ import annotations

import fcntl

from keel_postgresql.host import HOUR, Failure, Host

from . import completion, leadership, losses, pages, paths, pgbackrest, policy, server, state
from .paths import PROGRAM
from .pgbackrest import Backup
from .server import NEEDS_RESTART, NEEDS_STANDBY
from .state import Known
from .times import shown

RETRY_SECONDS = 120
WAIT_FOR_QUEUE = "--archive-timeout=900"
"""pgBackRest waits for the current segment, which may be at the end of a long queue."""


def initialize(host: Host) -> None:
    """Assign an unused repository to the database, if this host is the primary."""
    if not server.primary_segment(host) or pgbackrest.catalog(host).database is not None:
        return
    # The archiver already tries the repository, and holds a lock that stanza-create does not wait
    # for. Nothing else writes before the stanza exists, so a separate lock is safe.
    pgbackrest.run(host, "stanza-create", f"--lock-path={paths.state(host)}/create.lock")
    host.say("Created the repository.")


def tend(host: Host, *, at_once: bool, force: bool = False, full: bool = False) -> None:
    """Run a pass. With `force`, make a backup even if none is due. Raises Failure."""
    with (paths.state(host) / "pass.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if not at_once:
                return
            host.say("Waiting for the backup that is running.")
            fcntl.flock(lock, fcntl.LOCK_EX)
        known, segment = Known.load(host), leadership.leading_segment(host)
        if force and not segment:
            raise Failure(
                f"This host is not the primary. Hint: run `{PROGRAM} backup` on the leader "
                "in `patronictl -c /etc/patroni/config.yml list`."
            )
        if force and not server.archives(host):
            raise Failure(NEEDS_RESTART)
        if force and server.awaits_standby(host):
            raise Failure(NEEDS_STANDBY)
        is_due = at_once or has_work(known, segment, state.last_gap(host), host.time())
        if not is_due and (known.error or not needs_recheck(host, known, segment)):
            return
        try:
            work(host, known, segment, force=force, full=full)
            known.error = ""
        except Failure as failure:
            known.error = str(failure)
            raise
        finally:
            known.store(host)


def needs_recheck(host: Host, known: Known, segment: str | None) -> bool:
    """While archiving fails, its own check reports the repository."""
    if not segment or paths.failed(host).exists():
        return False
    return completion.is_recheck_due(known, segment, host.time())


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


def read(host: Host, known: Known, segment: str | None) -> list[Backup]:
    """Return the backups. On the primary, leave out those from which its log does not descend."""
    found = losses.survey(host)
    losses.note(host, found)
    backups = found.catalog.backups
    if segment:
        timeline, history = int(segment[:8], 16), server.own_history(host, segment)
        backups = [one for one in backups if policy.descends(timeline, history, one)]
    known.read_at = host.time()
    known.newest_start = backups[-1].start if backups else 0
    known.newest_is_damaged = bool(backups) and backups[-1].has_damaged_pages
    if found.catalog.database is None:
        raise Failure(
            "The repository is empty. Hint: if it is a directory, mount the same storage on every "
            "host. Then run the playbook keel.cluster.postgresql."
        )
    return backups


def work(host: Host, known: Known, segment: str | None, *, force: bool, full: bool) -> None:
    backups = read(host, known, segment)
    if not segment or not server.archives(host):
        return
    if backups and segment[:8] != known.compared_timeline:
        completion.send_inherited(host, backups[-1], segment)
    if server.awaits_standby(host):
        return
    if segment[:8] != known.compared_timeline:
        if backups:
            completion.complete_archive(host, backups[-1], segment)
        known.settled_before = ""
        completion.note_sent(host, known, segment)
    elif backups and needs_recheck(host, known, segment):
        completion.recheck(host, known, backups[-1], segment)
    known.compared_timeline = segment[:8]
    known.store(host)
    if force or policy.is_due(known.newest_start, state.last_gap(host), host.time()):
        kind = "full" if full else policy.next_type(backups, host.time())
        back_up(host, known, segment, kind, force=force)
    if known.must_expire and not known.newest_is_damaged:
        expire(host)
    known.must_expire = False


def back_up(host: Host, known: Known, segment: str, kind: str, *, force: bool) -> None:
    host.say("Making a backup.")
    if force and (error := server.archive_error(host)):
        host.say(f"The backup waits up to 15 minutes for archiving, which has failed: {error}")
    # The repository responds, so the archiver need not pause.
    paths.failed(host).unlink(missing_ok=True)
    try:
        if policy.has_open_gap(known.newest_start, state.last_gap(host)):
            empty_queue(host)
        # The time of a backup's start is rounded down, and must lie after the gap.
        host.sleep(1)
        options = [*kind_options(host, kind), WAIT_FOR_QUEUE, "--no-expire-auto"]
        output = pgbackrest.run(
            host, "backup", *options, seconds=None, watch=leadership.guard(host)
        )
    except Failure:
        known.backup_failed_at = host.time()
        raise
    known.backup_failed_at = 0
    known.must_expire = True
    for warning in pgbackrest.warnings(output):
        host.say(f"pgBackRest warns: {warning}")
    backups = read(host, known, segment)
    if not backups:
        raise Failure(
            "The new backup has disappeared from the repository. Hint: check the storage."
        )
    made = backups[-1]
    host.say(f"Created the backup {made.label}.")
    pages.note(host, made)


def empty_queue(host: Host) -> None:
    """Wait until the log up to now is archived. Raises Failure.

    After a gap, the queue may still be at its limit. A backup ends a segment when it starts, so
    the archiver would drop one more, and the backup would not count as later than the gap.
    """
    pgbackrest.run(host, "check", WAIT_FOR_QUEUE, seconds=None, watch=leadership.guard(host))


def kind_options(host: Host, kind: str) -> list[str]:
    """Return pgBackRest's options for this kind of backup, or for a full one after a loss.

    If the newest full backup is lost, pgBackRest 2.55 refuses every differential one.
    """
    if missing := losses.survey(host, is_thorough=True).missing:
        return ["--type=full", f"--annotation={pgbackrest.DROPPED}={' '.join(missing)}"]
    return [f"--type={kind}"]


def expire(host: Host) -> None:
    """Delete the backups that are too old, unless postgresql_backup_options has another rule."""
    configured = pgbackrest.options_of(paths.config(host).read_text())
    if configured.get("expire-auto") == "n":
        return
    found = losses.survey(host)
    if found.missing:  # Expiry would drop those backups from the list without a record.
        return
    options = []
    if days := pgbackrest.days_to_keep(host):
        count = policy.full_backups_to_keep(found.catalog.backups, days)
        options = ["--repo1-retention-full-type=count", f"--repo1-retention-full={count}"]
    pgbackrest.run(host, "expire", *options, seconds=None, watch=leadership.guard(host))


def flush(host: Host) -> None:
    """Archive the commits up to now, if this host is the primary. Raises Failure."""
    if leadership.leading_segment(host) and server.archives(host):
        # A restore to a time ends at the first commit after that time, so there must be one.
        server.sql(host, "set synchronous_commit = local", "select pg_current_xact_id()")
        pgbackrest.run(host, "check")


def summary(host: Host, backups: list[Backup]) -> str:
    if not backups:
        advice = (
            f"Hint: run `{PROGRAM} backup` on the primary."
            if server.archives(host)
            else NEEDS_RESTART
        )
        return f"The database has no backup. {advice}"
    damage = ", and has damaged pages" if backups[-1].has_damaged_pages else ""
    return (
        f"The newest backup began at {shown(backups[-1].start)}{damage}. "
        f"A restore can go back to {shown(backups[0].stop + 1)}."
    )
