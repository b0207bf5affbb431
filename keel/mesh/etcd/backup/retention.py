"""Decides which snapshots are kept, and when the next snapshot is due. This module is pure.

Invariants:
* The newest snapshot is never chosen for deletion, even if it alone exceeds a limit.
* If deleting old snapshots would not free enough space for a new snapshot, none is chosen.
"""

from collections.abc import Collection, Sequence
from datetime import datetime, timedelta
from ipaddress import IPv6Address
from itertools import accumulate

from msgspec import Struct

from keel.results.errors import Refused
from keel.spec.model import Backup

ETCD_BYTES = 512 << 20
"""The disk space reserved for etcd's log and new writes, in addition to a copy of its database."""
DAY = timedelta(days=1)


class Snapshot(Struct, frozen=True, kw_only=True):
    taken: datetime
    size_bytes: int


def last_turn(members: Collection[IPv6Address], me: IPv6Address, now: datetime) -> datetime:
    """The time when this member's last turn began. The turns are spread over the day. So no two
    turns coincide, and the cluster's newest snapshot is at most a few hours old."""
    midnight = now.replace(hour=0, minute=0, second=0, microsecond=0)
    begun = midnight + DAY * sorted(members).index(me) / len(members)
    return begun if begun <= now else begun - DAY


def may_retry(failed: datetime, now: datetime) -> bool:
    """Allow one retry each hour, because each attempt may read the whole database. `failed` may be
    in the future, if the clock was ahead at that time."""
    return abs(now - failed) >= timedelta(hours=1)


def surplus(kept: Sequence[Snapshot], wanted: Backup) -> tuple[Snapshot, ...]:
    """The snapshots that exceed the limits. `kept` must be sorted newest first. The first snapshot
    of each day is preferred, so that many snapshots on one day do not displace earlier days."""
    firsts = {snapshot.taken.date(): snapshot for snapshot in kept}.values()
    by_worth = sorted(kept, key=lambda snapshot: (snapshot != kept[0], snapshot not in firsts))
    totals = accumulate(snapshot.size_bytes for snapshot in by_worth)
    return tuple(
        snapshot
        for rank, (snapshot, total) in enumerate(zip(by_worth, totals, strict=True))
        if rank and (rank >= wanted.keep or total > wanted.limit_mb << 20)
    )


def make_room(
    kept: Sequence[Snapshot],
    database_bytes: int,
    free_bytes: int,
    *,
    next_step: str = "run `keel mesh etcd backup now`",
) -> tuple[Snapshot, ...]:
    """The oldest snapshots that must be deleted to leave space for a new snapshot and for etcd.
    `next_step` is what the operator must do after freeing space."""
    needed = 2 * database_bytes + ETCD_BYTES
    to_delete = []
    for snapshot in reversed(kept[1:]):
        if free_bytes >= needed:
            break
        to_delete.append(snapshot)
        free_bytes += snapshot.size_bytes
    if free_bytes < needed:
        state = "would be free without the old snapshots" if to_delete else "are free"
        raise Refused(
            "snapshot-no-room",
            f"a new snapshot needs {needed >> 20} MB of disk space, including a reserve for etcd."
            f" Only {free_bytes >> 20} MB {state}",
            f"free some space (see `df -h /var/lib/keel/snapshots`), then {next_step}",
        )
    return tuple(to_delete)
