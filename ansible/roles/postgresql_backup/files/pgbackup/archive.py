"""Reads which log the archive has, and chooses the backup and the timeline of a restore."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from datetime import datetime

from . import host, policy
from .host import ARCHIVE, Backup, Failure

Histories = Mapping[int, Sequence[policy.Fork]]


def read_histories() -> dict[int, list[policy.Fork]]:
    """Return the timelines that have log. An interrupted restore leaves one without."""
    names = host.archived()
    files = names & {f"{name[:8]}.history" for name in names if "." not in name}
    histories: dict[int, list[policy.Fork]] = {}
    for file in sorted(files, reverse=True):
        if (timeline := int(file[:8], 16)) not in histories:
            history = policy.parse_history(host.pgbackrest("repo-get", f"{ARCHIVE}/{file}"))
            histories[timeline] = history
            # A history contains those of its ancestors, which saves a download for each.
            histories |= {fork.timeline: history[:place] for place, fork in enumerate(history)}
    return histories


@functools.lru_cache(maxsize=2)
def names_in(directory: str) -> set[str]:
    """Over SFTP, a listing costs a round trip for each file."""
    return host.archived(directory)


def connects(older: Backup, newer: Backup, histories: Histories) -> bool:
    """Return whether the archive has all log between two backups."""
    history = histories.get(newer.timeline, ())
    return policy.descends(newer.timeline, history, older) and all(
        name in names_in("" if name.endswith(".history") else name[:16])
        for name in policy.needed_files(older, newer.first_segment, history)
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
    # Without a better backup, the newest state is restored as far as possible, and reports its gap.
    backup = policy.choose_backup(live or backups, target)
    return backup, policy.choose_timeline(backup, histories, target)


def sound_substitute(damaged: Backup, backups: Sequence[Backup], histories: Histories) -> Backup:
    """Return an earlier backup without damaged pages that leads to the same state, if one does."""
    sound = [one for one in backups[: backups.index(damaged)] if not one.has_damaged_pages]
    return next((one for one in reversed(sound) if connects(one, damaged, histories)), damaged)
