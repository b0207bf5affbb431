"""The checks for keel. None asks the repository, so a repository that hangs delays none."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from keel_postgresql.host import DAY, HOUR, Host
from keel_postgresql.plugin import CRITICAL, OK, UNKNOWN, WARNING

from . import losses, pages, paths, policy, server, state
from .paths import PROGRAM
from .server import NEEDS_RESTART, NEEDS_STANDBY
from .state import Known
from .times import shown

Result = tuple[int, str]
EXAMINATIONS = {"test": "test restore", "verify": "verification of the repository"}
MAKE_ONE = f"Hint: run `{PROGRAM} backup` on the primary."
NEW_PATH = (
    "put a new path into postgresql_backup_repository, and run the playbook keel.cluster.postgresql"
)


def judge_age(known: Known, now: float) -> Result:
    advice = known.error or MAKE_ONE
    if not known.newest_start:
        return CRITICAL, f"This host knows of no backup. {advice}"
    fact = f"The newest backup is from {shown(known.newest_start)}."
    if known.newest_start > now + HOUR:  # No backup is due until then.
        return CRITICAL, f"{fact} That is in the future. Hint: if the clock is right, {NEW_PATH}."
    if now - known.newest_start > 3 * DAY:
        return CRITICAL, f"{fact} {advice}"
    if now - known.newest_start > 36 * HOUR or known.error:
        return WARNING, f"{fact} {advice}"
    return OK, fact


def judge_gap(known: Known, segment: str | None, gap: float) -> Result:
    if not segment:  # A new primary finds every gap by itself, or fills it and needs no backup.
        return OK, "Only the primary looks for gaps."
    if policy.has_open_gap(known.newest_start, gap):
        return CRITICAL, (
            f"The archive has had a gap since the last backup, seen at {shown(gap)}. No restore "
            "can pass a gap. The primary makes a new backup when the repository works."
        )
    if segment[:8] != known.compared_timeline:
        if known.error:
            return CRITICAL, f"The former primary may have left a gap. {known.error}"
        return UNKNOWN, (
            "This primary has not yet compared the archive with its log. "
            "Hint: wait, or run `systemctl status postgresql-backup.timer`."
        )
    return OK, "This host knows of no gap since the last backup."


def judge_pages(files: Sequence[str], *, newest_is_damaged: bool) -> Result:
    if files:
        more = f" and {len(files) - 1} more files" if len(files) > 1 else ""
        return CRITICAL, (
            f"This host has damaged pages in {files[0]}{more}. No backup expires until one is "
            "sound. Hint: switch over, make a full backup, and reinitialize this host, as "
            '"Damaged pages" in docs/postgresql-repair.md shows.'
        )
    if newest_is_damaged:
        return CRITICAL, (
            "The newest backup has damaged pages, so no backup expires. "
            f"Hint: run `{PROGRAM} backup --full` here."
        )
    return OK, "No backup has reported a damaged page in this host's data."


def judge_losses(labels: Sequence[str]) -> Result:
    more = f" and {len(labels) - 1} more" if len(labels) > 1 else ""
    return CRITICAL, (
        f"The repository has lost the backup {labels[0]}{more}, so some times may be out of reach. "
        f"Hint: find what deletes its files. Run `{PROGRAM} list` to see what is left, and read "
        '"Lost backups" in docs/postgresql-repair.md.'
    )


def judge_test(
    last: Mapping[str, Any], days: int, configured: float, now: float, command: str = "test"
) -> Result:
    what = EXAMINATIONS[command]
    again = f"Hint: run `{PROGRAM} {command}`."
    if days == 0:
        return OK, f"The {what} is turned off on this host."
    if not last:
        is_late = now - configured > DAY
        return (WARNING if is_late else OK), f"No {what} has run yet. {again}"
    if last["state"] == OK and now - last["time"] > (days + 1) * DAY:
        return WARNING, f"The last {what} was at {shown(last['time'])}. {again}"
    return last["state"], f"Test at {shown(last['time'])}: {last['text']}"


def archiving(host: Host) -> Result:
    if not server.primary_segment(host):
        return OK, "Only the primary archives its log."
    if not server.archives(host):
        return CRITICAL, NEEDS_RESTART
    if server.awaits_standby(host):
        return WARNING, NEEDS_STANDBY
    error = server.archive_error(host)
    command = server.sql(host, "show archive_command")
    return judge_queue(command, server.waiting_files(host), error, host.time())


def judge_queue(command: str, waiting: Mapping[str, float], error: str, now: float) -> Result:
    # Any other command empties the queue too, as the default /bin/true does.
    if "/pgbackrest-push " not in command:
        return CRITICAL, (
            "archive_command does not send the log to the repository. "
            "Hint: undo any ALTER SYSTEM for it, and run the playbook keel.cluster.postgresql."
        )
    if not waiting:
        return OK, "The log is archived."
    seconds = max(0, now - min(waiting.values()))
    fact = f"{len(waiting)} MB of log have waited for up to {seconds:.0f} s."
    if "with a different checksum" in error:  # No retry cures this error.
        return CRITICAL, (
            f"Archiving fails, because another server has used this timeline. Hint: {NEW_PATH}."
        )
    if error:
        return CRITICAL, f"Archiving fails. {fact} {error}"
    return (WARNING, f"Archiving is slow. {fact}") if seconds > 60 else (OK, fact)


def days_between(host: Host, command: str) -> int:
    return int((paths.etc(host) / f"{command}_days").read_text())


def examination(host: Host, command: str) -> Result:
    last = state.load(host, f"{command}.json")
    configured = state.modified(paths.config(host))
    return judge_test(last, days_between(host, command), configured, host.time(), command)


def repository(host: Host) -> Result:
    lost = losses.noted(host)
    return judge_losses(lost) if lost else examination(host, "verify")


def damaged_pages(host: Host) -> Result:
    # A standby reads the list of backups only once an hour, and would report a cure too late.
    is_damaged = Known.load(host).newest_is_damaged and bool(server.primary_segment(host))
    return judge_pages(pages.damaged_files(host), newest_is_damaged=is_damaged)


def gaps(host: Host) -> Result:
    return judge_gap(Known.load(host), server.primary_segment(host), state.last_gap(host))


CHECKS: dict[str, Callable[[Host], Result]] = {
    "backup": lambda host: judge_age(Known.load(host), host.time()),
    "archive": archiving,
    "archive-gap": gaps,
    "pages": damaged_pages,
    "restore-test": lambda host: examination(host, "test"),
    "repository": repository,
}
