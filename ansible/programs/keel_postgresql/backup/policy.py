"""The decisions: which backup is due, which log a backup needs, and what a restore follows."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from keel_postgresql.host import DAY, MB, Failure
from keel_postgresql.sql import position

from .pgbackrest import Backup
from .times import shown

SEGMENTS_IN_DIRECTORY = 4096  # The playbook creates the database with segments of 1 MB.


@dataclass(frozen=True)
class Fork:
    """A line of a history file: the end of an earlier timeline."""

    timeline: int
    position: int
    went_back: bool
    """True for a restore to a time, and False for a failover."""


def parse_history(text: str) -> list[Fork]:
    rows = [line.split("\t") for line in text.splitlines() if line[:1].isdigit()]
    return [
        Fork(int(timeline), position(end), reason.startswith(("before ", "after ")))
        for timeline, end, reason in rows
    ]


def descends(timeline: int, history: Sequence[Fork], backup: Backup) -> bool:
    """Return whether the log can lead from the backup to this timeline."""
    return timeline == backup.timeline or any(
        fork.timeline == backup.timeline and fork.position >= position(backup.last_position)
        for fork in history
    )


def needed_files(backup: Backup, current: str, history: Sequence[Fork]) -> Iterator[str]:
    """Yield the files that lead from the backup up to the current segment, but not that segment."""

    def number_of(segment: str) -> int:
        return int(segment[8:16], 16) * SEGMENTS_IN_DIRECTORY + int(segment[16:], 16)

    newest = int(current[:8], 16)
    for timeline in [*(fork.timeline for fork in history), newest]:
        if timeline > backup.timeline:
            yield f"{timeline:08X}.history"
    for number in range(number_of(backup.first_segment), number_of(current)):
        # A new timeline starts with a copy of the segment in which it forks.
        timeline = next((one.timeline for one in history if number < one.position // MB), newest)
        directory, rest = divmod(number, SEGMENTS_IN_DIRECTORY)
        yield f"{timeline:08X}{directory:08X}{rest:08X}"


def has_open_gap(newest_start: float, gap: float) -> bool:
    """Only a backup that has started after a gap closes that gap. 0 means that there is none."""
    return gap > 0 and gap >= newest_start


def is_due(newest_start: float, gap: float, now: float) -> bool:
    return has_open_gap(newest_start, gap) or now - newest_start >= DAY


def next_type(backups: Sequence[Backup], now: float) -> str:
    return "diff" if any(one.is_full and now - one.start < 7 * DAY for one in backups) else "full"


def full_backups_to_keep(backups: Sequence[Backup], days: int) -> int:
    """Return how many full backups a restore needs to go back this many days.

    The time between two backups counts as at most two days. A clock that has jumped ahead, or a
    long outage, would otherwise expire nearly all backups at once.
    """
    count, covered, later = 0, 0, backups[-1]
    for backup in reversed(backups):
        covered += min(max(later.stop - backup.stop, 0), 2 * DAY)
        later = backup
        count += backup.is_full
        if backup.is_full and not backup.has_damaged_pages and covered >= days * DAY:
            break
    return count


def is_needed(label: str, backups: Sequence[Backup], days: int | None, now: float) -> bool:
    """Return whether a restore within the kept days may need the lost backup with this label."""

    def began(text: str) -> str:
        return text.rpartition("_")[2]

    later = [one for one in backups if began(one.label) > began(label)]
    return days is None or not any(now - one.stop >= days * DAY for one in later)


def is_abandoned(
    backup: Backup, histories: Mapping[int, Sequence[Fork]], target: datetime | None
) -> bool:
    """Return whether the cluster's history does not pass through this backup.

    That is so for the backup of a deposed primary. A backup that the operator has left behind with
    a restore still serves the times before that restore.
    """
    if target is None:
        newest = max([*histories, backup.timeline])
        return not descends(newest, histories.get(newest, ()), backup)
    later = {one: history for one, history in histories.items() if one > backup.timeline}
    if any(descends(timeline, history, backup) for timeline, history in later.items()):
        return False
    # A timeline has left the backup's history at the end of their last common ancestor.
    ancestors = {backup.timeline, *(fork.timeline for fork in histories.get(backup.timeline, ()))}
    common = ([fork for fork in one if fork.timeline in ancestors] for one in later.values())
    return any(forks and not forks[-1].went_back for forks in common)


def choose_backup(backups: Sequence[Backup], target: datetime | None) -> Backup:
    if not backups:
        raise Failure("The repository has no backup. Hint: check postgresql_backup_repository.")
    # The time of a backup's end is rounded down.
    usable = [one for one in backups if target is None or one.stop + 1 <= target.timestamp()]
    if not usable:
        raise Failure(f"No backup is that old. The earliest time is {shown(backups[0].stop + 1)}.")
    return usable[-1]


def choose_timeline(
    backup: Backup, histories: Mapping[int, Sequence[Fork]], target: datetime | None
) -> int:
    """Return the timeline that has the database as it was at the target time.

    A cluster that was restored to a time makes a backup at once. A target that selects an earlier
    backup therefore lies before that restore, and means the timeline that the restore has left.
    """

    def fits(timeline: int) -> bool:
        history = histories[timeline]
        went_back = any(one.went_back for one in history if one.timeline >= backup.timeline)
        return descends(timeline, history, backup) and not (target and went_back)

    return max(filter(fits, histories), default=backup.timeline)


def ends_early(timeline: int, reached: str, last: str) -> bool:
    """Return whether the archive's last segment lies beyond the end of a restore.

    The restore has followed `timeline`. The segment `reached` has the copy's own, new timeline.
    """
    return f"{timeline:08X}{reached[8:]}" < last
