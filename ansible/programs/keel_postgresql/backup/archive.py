"""Lists the archived write-ahead log, and chooses the backup and the timeline of a restore."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime

from keel_postgresql.host import Failure, Host

from . import pgbackrest, policy
from .pgbackrest import Backup

Histories = Mapping[int, Sequence[policy.Fork]]


def read_histories(host: Host) -> dict[int, list[policy.Fork]]:
    """Return the history of each timeline that has archived segments, and of its ancestors.

    An interrupted restore leaves a history file without any segment. Such a timeline is left out.
    """
    names = pgbackrest.archived(host)
    files = names & {f"{name[:8]}.history" for name in names if "." not in name}
    histories: dict[int, list[policy.Fork]] = {}
    for file in sorted(files, reverse=True):
        if (timeline := int(file[:8], 16)) not in histories:
            text = pgbackrest.run(host, "repo-get", pgbackrest.archive_path(host) / file)
            history = policy.parse_history(text)
            histories[timeline] = history
            # A history contains those of its ancestors, which saves a download for each.
            histories |= {fork.timeline: history[:place] for place, fork in enumerate(history)}
    return histories


def lookup(host: Host) -> Callable[[str], bool]:
    """Return a function that tells whether the archive has a file. It raises Failure.

    That function keeps its last listings, because over SFTP each file costs a round trip.
    """

    @functools.lru_cache(maxsize=2)
    def names_in(directory: str) -> set[str]:
        return pgbackrest.archived(host, directory)

    return lambda name: name in names_in("" if name.endswith(".history") else name[:16])


def connects(
    older: Backup, newer: Backup, histories: Histories, is_archived: Callable[[str], bool]
) -> bool:
    """Return whether the archive has all log between two backups."""
    history = histories.get(newer.timeline, ())
    return policy.descends(newer.timeline, history, older) and all(
        is_archived(name) for name in policy.needed_files(older, newer.first_segment, history)
    )


def choose(
    backups: Sequence[Backup], histories: Histories, target: datetime | None
) -> tuple[Backup, int]:
    """Return the newest backup that leads to the target, and the timeline. Raises Failure."""
    live = [one for one in backups if not policy.is_abandoned(one, histories, target)]
    if target and backups and not live:
        raise Failure(
            "Only a deposed primary has made backups, and no later log fits them. "
            "Hint: give no time, to restore that host's last state."
        )
    # If all backups are abandoned, the newest one is used. The restore replays as much of the log
    # as it can, and reports a gap if it finds one.
    backup = policy.choose_backup(live or backups, target)
    return backup, policy.choose_timeline(backup, histories, target)


def sound_substitute(
    host: Host, damaged: Backup, backups: Sequence[Backup], histories: Histories
) -> Backup:
    """Return the newest earlier backup that has no damaged pages and can replace `damaged`.

    The archive must have all of the log between the two. Without such a backup, return `damaged`.
    """
    sound = [one for one in backups[: backups.index(damaged)] if not one.has_damaged_pages]
    is_archived = lookup(host)
    leading = (one for one in reversed(sound) if connects(one, damaged, histories, is_archived))
    return next(leading, damaged)
