"""Which snapshots are kept, and when the next is due. Pure. The newest is never deleted."""

from collections.abc import Collection, Sequence
from datetime import datetime, timedelta
from ipaddress import IPv6Address
from itertools import accumulate

from msgspec import Struct

from keel.errors import Refused
from keel.spec.model import Backup

ETCD_BYTES = 512 << 20
"""The room that etcd itself may need for its log and new writes, beside a copy of its database."""
DAY = timedelta(days=1)


class Snapshot(Struct, frozen=True, kw_only=True):
    taken: datetime
    size_bytes: int


def last_turn(members: Collection[IPv6Address], me: IPv6Address, now: datetime) -> datetime:
    """When this member's turn last began. Turns are spread over the day, so that no two coincide
    and the cluster's newest snapshot is at most some hours old."""
    midnight = now.replace(hour=0, minute=0, second=0, microsecond=0)
    begun = midnight + DAY * sorted(members).index(me) / len(members)
    return begun if begun <= now else begun - DAY


def may_retry(failed: datetime, now: datetime) -> bool:
    """Hourly, as each try may read the whole database. The clock may have been ahead then."""
    return abs(now - failed) >= timedelta(hours=1)


def surplus(kept: Sequence[Snapshot], wanted: Backup) -> tuple[Snapshot, ...]:
    """The snapshots beyond the limits; `kept` is newest first. Each day's first is preferred, so
    that many on one day do not push out earlier days."""
    firsts = {snapshot.taken.date(): snapshot for snapshot in kept}.values()
    by_worth = sorted(kept, key=lambda snapshot: (snapshot != kept[0], snapshot not in firsts))
    totals = accumulate(snapshot.size_bytes for snapshot in by_worth)
    return tuple(
        snapshot
        for rank, (snapshot, total) in enumerate(zip(by_worth, totals, strict=True))
        if rank and (rank >= wanted.keep or total > wanted.limit_mb << 20)
    )


def make_room(
    kept: Sequence[Snapshot], database_bytes: int, free_bytes: int
) -> tuple[Snapshot, ...]:
    """The oldest snapshots that must go to leave room for a new one and for etcd itself."""
    needed = 2 * database_bytes + ETCD_BYTES
    to_delete = []
    for snapshot in reversed(kept[1:]):
        if free_bytes >= needed:
            break
        to_delete.append(snapshot)
        free_bytes += snapshot.size_bytes
    if free_bytes < needed:
        raise Refused(
            "snapshot-no-room",
            f"a snapshot of etcd needs {needed >> 20} MB of free disk, with what etcd itself may"
            f" need, and there are {free_bytes >> 20} MB",
            "make room below /var/lib (`df -h /var/lib/keel`), then `keel mesh etcd backup now`",
        )
    return tuple(to_delete)
