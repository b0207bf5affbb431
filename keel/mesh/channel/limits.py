"""The channel's limits: per source address in the server, and per member and kind of message.

Invariants:
* All slow kinds of message together occupy only a part of the server's threads, even if several
  members collude.
* A member has at most one message of each slow kind in progress. So one member cannot keep the
  other members from being served.
"""

import threading
from collections.abc import Hashable, Iterator
from contextlib import contextmanager

from msgspec import Struct

from keel.results import rule_names
from keel.results.errors import Refused


class Rate(Struct, frozen=True, kw_only=True):
    per_second: float
    burst: int


SOURCE_RATE = Rate(per_second=10.0, burst=40)
"""A member usually sends a few messages a minute, but dozens at once during a bootstrap."""
TOTAL_RATE = Rate(per_second=50.0, burst=200)  # Two small cores verify this rate easily.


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
    poll_seconds: float = 1.0
    threads: int = 21
    source_rate: Rate = SOURCE_RATE
    total_rate: Rate = TOTAL_RATE


class Bound(Struct, frozen=True, kw_only=True):
    """How often each member may send a kind of message.

    A slow kind is served for `at_once` members at a time, with one message for each member.
    """

    rate: Rate
    at_once: int | None = None


QUICK = Bound(rate=Rate(per_second=2.0, burst=60))
"""For messages that are answered from the disk. A bootstrap sends many of them in a short time."""
STARTS_PASS = Bound(rate=Rate(per_second=0.25, burst=20))
"""For messages that start a pass. The rate is about that of the fast timer."""
SLOW = Bound(at_once=2, rate=Rate(per_second=0.2, burst=10))
"""For messages whose handler queries other members, stops a unit or measures. Two are served at
once, so that two members that form a cluster at the same time both detect the conflict."""
JOINS = Bound(at_once=2, rate=Rate(per_second=0.5, burst=20))
"""For etcd's part of a join, which may query the whole cluster."""


class Buckets:
    """One token bucket for each key, initially full. The keys are the few peers or members."""

    def __init__(self, rate: Rate) -> None:
        self._rate = rate
        self._levels: dict[Hashable, tuple[float, float]] = {}

    def take(self, key: Hashable, now: float) -> bool:
        """Take a token if there is one. `now` is a monotonic time in seconds."""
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
                    f"too many {kind} requests arrived from the same sender",
                    "wait half a minute, then run the same command again",
                )
            serving = self._serving.setdefault(kind, [])
            if bound.at_once is not None and (member in serving or len(serving) >= bound.at_once):
                raise Refused(
                    rule_names.CHANNEL_BUSY,
                    f"too many {kind} requests are in progress",
                    "wait a minute, then run the same command again",
                )
            serving.append(member)
        try:
            yield
        finally:
            with self._lock:
                serving.remove(member)
