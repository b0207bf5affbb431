"""The checks for keel. None asks the repository, so a repository that hangs delays none.

A check returns its line, or raises Problem.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from keel_postgresql.host import DAY, HOUR, Host
from keel_postgresql.plugin import CRITICAL, OK, UNKNOWN, WARNING, Problem

from . import losses, pages, paths, policy, server, state
from .paths import PROGRAM
from .server import NEEDS_RESTART, NEEDS_STANDBY
from .state import Known
from .times import shown

EXAMINATIONS = {"test": "test restore", "verify": "verification of the repository"}
MAKE_ONE = f"Hint: run `{PROGRAM} backup` on the primary."
NEW_PATH = (
    "put a new path into postgresql_backup_repository, and run the playbook keel.cluster.postgresql"
)


def judge_age(known: Known, now: float) -> str:
    advice = known.error or MAKE_ONE
    if not known.newest_start:
        raise Problem(CRITICAL, f"This host knows of no backup. {advice}")
    fact = f"The newest backup is from {shown(known.newest_start)}."
    if known.newest_start > now + HOUR:  # No backup is due until then.
        raise Problem(
            CRITICAL, f"{fact} That is in the future. Hint: if the clock is right, {NEW_PATH}."
        )
    if now - known.newest_start > 3 * DAY:
        raise Problem(CRITICAL, f"{fact} {advice}")
    if now - known.newest_start > 36 * HOUR or known.error:
        raise Problem(WARNING, f"{fact} {advice}")
    return fact


def judge_gap(known: Known, segment: str | None, gap: float) -> str:
    if not segment:  # A new primary finds every gap by itself, or fills it and needs no backup.
        return "Only the primary looks for gaps."
    if policy.has_open_gap(known.newest_start, gap):
        raise Problem(
            CRITICAL,
            f"The archive has had a gap since the last backup, seen at {shown(gap)}. No restore "
            "can pass a gap. The primary makes a new backup when the repository works.",
        )
    if segment[:8] != known.compared_timeline:
        if known.error:
            raise Problem(CRITICAL, f"The former primary may have left a gap. {known.error}")
        raise Problem(
            UNKNOWN,
            "This primary has not yet compared the archive with its log. "
            "Hint: wait, or run `systemctl status postgresql-backup.timer`.",
        )
    return "This host knows of no gap since the last backup."


def judge_pages(files: Sequence[str], *, newest_is_damaged: bool) -> str:
    if files:
        more = f" and {len(files) - 1} more files" if len(files) > 1 else ""
        raise Problem(
            CRITICAL,
            f"This host has damaged pages in {files[0]}{more}. No backup expires until one is "
            "sound. Hint: switch over, make a full backup, and reinitialize this host, as "
            '"Damaged pages" in docs/postgresql-repair.md shows.',
        )
    if newest_is_damaged:
        raise Problem(
            CRITICAL,
            "The newest backup has damaged pages, so no backup expires. "
            f"Hint: run `{PROGRAM} backup --full` here.",
        )
    return "No backup has reported a damaged page in this host's data."


def require_no_losses(host: Host) -> None:
    if not (labels := losses.noted(host)):
        return
    more = f" and {len(labels) - 1} more" if len(labels) > 1 else ""
    raise Problem(
        CRITICAL,
        f"The repository has lost the backup {labels[0]}{more}, so some times may be out of reach. "
        f"Hint: find what deletes its files. Run `{PROGRAM} list` to see what is left, and read "
        '"Lost backups" in docs/postgresql-repair.md.',
    )


def judge_test(
    last: Mapping[str, Any], days: int, configured: float, now: float, command: str = "test"
) -> str:
    what = EXAMINATIONS[command]
    again = f"Hint: run `{PROGRAM} {command}`."
    if days == 0:
        return f"The {what} is turned off on this host."
    if not last:
        text = f"No {what} has run yet. {again}"
        if now - configured > DAY:
            raise Problem(WARNING, text)
        return text
    if last["state"] == OK and now - last["time"] > (days + 1) * DAY:
        raise Problem(WARNING, f"The last {what} was at {shown(last['time'])}. {again}")
    text = f"Test at {shown(last['time'])}: {last['text']}"
    if last["state"] != OK:
        raise Problem(last["state"], text)
    return text


def archiving(host: Host) -> str:
    if not server.primary_segment(host):
        return "Only the primary archives its log."
    if not server.archives(host):
        raise Problem(CRITICAL, NEEDS_RESTART)
    if server.awaits_standby(host):
        raise Problem(WARNING, NEEDS_STANDBY)
    error = server.archive_error(host)
    command = server.sql(host, "show archive_command")
    return judge_queue(command, server.waiting_files(host), error, host.time())


def judge_queue(command: str, waiting: Mapping[str, float], error: str, now: float) -> str:
    # Any other command empties the queue too, as the default /bin/true does.
    if "/pgbackrest-push " not in command:
        raise Problem(
            CRITICAL,
            "archive_command does not send the log to the repository. "
            "Hint: undo any ALTER SYSTEM for it, and run the playbook keel.cluster.postgresql.",
        )
    if not waiting:
        return "The log is archived."
    seconds = max(0, now - min(waiting.values()))
    fact = f"{len(waiting)} MB of log have waited for up to {seconds:.0f} s."
    if "with a different checksum" in error:  # No retry fixes this error.
        raise Problem(
            CRITICAL,
            f"Archiving fails, because another server has used this timeline. Hint: {NEW_PATH}.",
        )
    if error:
        raise Problem(CRITICAL, f"Archiving fails. {fact} {error}")
    if seconds > 60:
        raise Problem(WARNING, f"Archiving is slow. {fact}")
    return fact


def days_between(host: Host, command: str) -> int:
    return int((paths.etc(host) / f"{command}_days").read_text())


def examination(host: Host, command: str) -> str:
    last = state.load(host, f"{command}.json")
    configured = state.modified(paths.config(host))
    return judge_test(last, days_between(host, command), configured, host.time(), command)


def repository(host: Host) -> str:
    require_no_losses(host)
    return examination(host, "verify")


def damaged_pages(host: Host) -> str:
    # A standby reads the list of backups only once an hour, and would report a repair too late.
    is_damaged = Known.load(host).newest_is_damaged and bool(server.primary_segment(host))
    return judge_pages(pages.damaged_files(host), newest_is_damaged=is_damaged)


def gaps(host: Host) -> str:
    return judge_gap(Known.load(host), server.primary_segment(host), state.last_gap(host))


CHECKS: dict[str, Callable[[Host], str]] = {
    "backup": lambda host: judge_age(Known.load(host), host.time()),
    "archive": archiving,
    "archive-gap": gaps,
    "pages": damaged_pages,
    "restore-test": lambda host: examination(host, "test"),
    "repository": repository,
}
