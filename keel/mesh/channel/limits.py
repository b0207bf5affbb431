"""The channel's limits: per source address in the server, and per member and kind of message.

All slow kinds together hold only a part of the server's threads, whoever colludes.
"""

import threading
from collections.abc import Hashable, Iterator
from contextlib import contextmanager

from msgspec import Struct

from keel.errors import Refused


class Rate(Struct, frozen=True, kw_only=True):
    per_second: float
    burst: int


SOURCE_RATE = Rate(per_second=10.0, burst=40)
"""A member sends a few messages a minute, a bootstrap some dozens at once."""
TOTAL_RATE = Rate(per_second=50.0, burst=200)  # what two small cores verify with time to spare


class Limits(Struct, frozen=True, kw_only=True):
    """The limits of keel.system.channel_server."""

    max_body_bytes: int = 256 << 10
    connections: int = 64
    per_source: int = 2
    waiting: int = 16
    waiting_seconds: float = 1.0
    request_seconds: float = 10.0
    answer_seconds: float = 30.0
    idle_seconds: float = 30.0
    look_seconds: float = 1.0
    threads: int = 18
    source_rate: Rate = SOURCE_RATE
    total_rate: Rate = TOTAL_RATE


class Bound(Struct, frozen=True, kw_only=True):
    """How often each member may send a kind of message. A slow kind is served for `at_once`
    members at a time, one message of each."""

    rate: Rate
    at_once: int | None = None


QUICK = Bound(rate=Rate(per_second=2.0, burst=60))
"""For what is answered from the disk. A bootstrap asks often, but briefly."""
STARTS_PASS = Bound(rate=Rate(per_second=0.25, burst=20))
"""For what starts a pass: about as often as the fast timer does."""
SLOW = Bound(at_once=2, rate=Rate(per_second=0.2, burst=10))
"""For what asks others, stops a unit or measures. Two at once, so that two members that form a
cluster at the same time both learn of it."""
JOINS = Bound(at_once=2, rate=Rate(per_second=0.5, burst=20))
"""For etcd's part of a join, which may ask the whole cluster."""


class Buckets:
    """A token bucket per key, full at first. Keys are WireGuard peers or members: there are few."""

    def __init__(self, rate: Rate) -> None:
        self._rate = rate
        self._levels: dict[Hashable, tuple[float, float]] = {}

    def take(self, key: Hashable, now: float) -> bool:
        """Whether one more may pass at `now`, a monotonic time in seconds."""
        level, since = self._levels.get(key, (float(self._rate.burst), now))
        level = min(float(self._rate.burst), level + (now - since) * self._rate.per_second)
        passes = level >= 1.0
        self._levels[key] = (level - 1.0 if passes else level, now)
        return passes


class ConcurrencyLimits:
    """Enforces the Bound of each kind of message."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._serving: dict[str, list[Hashable]] = {}
        self._rates: dict[str, Buckets] = {}

    @contextmanager
    def taken(self, kind: str, member: Hashable, bound: Bound, now: float) -> Iterator[None]:
        with self._lock:
            if not self._rates.setdefault(kind, Buckets(bound.rate)).take(member, now):
                raise Refused(
                    "channel-often",
                    f"more {kind} messages came from this member than any pass of keel sends",
                    "wait half a minute, then run the same command again",
                )
            serving = self._serving.setdefault(kind, [])
            if bound.at_once is not None and (member in serving or len(serving) >= bound.at_once):
                raise Refused(
                    "channel-busy",
                    f"too many {kind} messages are being answered at once",
                    "wait a minute, then run the same command again",
                )
            serving.append(member)
        try:
            yield
        finally:
            with self._lock:
                serving.remove(member)
