"""Decides which quota a member's etcd gets, and whether a quota can hold the data. Pure.

Every member applies every write, and a member whose database exceeds its own quota raises an alarm
that stops the writes of all members. So the smallest quota limits the cluster, even a learner's.

Invariants:
* (Q1) A member without a quota of its own takes the largest of the default and the quotas that the
  other members state, in their spec or with `systemctl edit`. So no stated quota is larger.
* A quota is lowered only while the database is known to fit. That is judged again in each pass,
  because the database may grow before etcd's next start.
"""

from collections.abc import Iterable

from keel.results.remedy import join_names
from keel.spec.model import DEFAULT_QUOTA_MB, MAX_QUOTA_MB, MIN_QUOTA_MB

ROOMY_PERCENT = 50  # keel lowers a quota by itself only if the database then stays below this.
SENDING_PERCENT = 50  # A compaction during a copy can double the sender's file.
FILLING_PERCENT = 80  # The status warns from here on.
NEARLY_FULL_PERCENT = 90


def inherited(stated: Iterable[int | None]) -> int:
    """Return the quota of a member that has none of its own (Q1)."""
    return for_spec(max([DEFAULT_QUOTA_MB, *filter(None, stated)]))


def choose(
    wanted: int, *, is_stated: bool, installed: int, running: int, size_bytes: int | None
) -> int:
    """Return the quota in MB for etcd's next start. `size_bytes` is None if the size is unknown."""
    if size_bytes is None:
        return max(wanted, installed)
    if percent(wanted, size_bytes) < (NEARLY_FULL_PERCENT if is_stated else ROOMY_PERCENT):
        return wanted
    return max(wanted, installed, for_spec(running))


def holds(quota_mb: int, size_bytes: int) -> bool:
    return percent(quota_mb, size_bytes) < NEARLY_FULL_PERCENT


def enough(size_bytes: int, usual_mb: int) -> int:
    """Return the quota for a hint: the cluster's usual one, unless that is nearly full too."""
    if holds(usual_mb, size_bytes):
        return usual_mb
    needed_mb = (size_bytes >> 20) * 100 // FILLING_PERCENT
    return (needed_mb // MIN_QUOTA_MB + 1) * MIN_QUOTA_MB


def percent(quota_mb: int, size_bytes: int) -> int:
    return size_bytes * 100 // (quota_mb << 20)


def for_spec(quota_mb: int) -> int:
    """Return the nearest value that a spec accepts. `systemctl edit etcd` can set any quota."""
    return min(max(quota_mb, MIN_QUOTA_MB), MAX_QUOTA_MB)


def how_to_raise(quota_mb: int, *members: str) -> str:
    """`keel spec apply` restarts etcd, so several members must take turns."""
    where = join_names(members)
    return (
        f"set etcd.quota_mb to {for_spec(quota_mb)} in /etc/keel/spec.yaml on {where}, and run"
        f" `keel spec apply` on {where}{', one member at a time' if len(members) > 1 else ''}"
    )
