"""Whether this node's clock is right, judged by the times in the members' signed answers.

The offsets are stored with both of this node's clocks. If the wall clock is set later, it moves
against the monotonic one, and the verdict follows at once, without asking again.
"""

from datetime import datetime, timedelta

from msgspec import Struct

from keel import codec
from keel.record_types import StateRecord, replace

LIMIT = timedelta(seconds=300)  # the channel refuses messages beyond that

SET_RIGHT = "set this node's clock right: `timedatectl set-ntp true`, or `timedatectl set-time`"
ACCEPT = "if the clock is right: `keel mesh doctor --accept-clock`; if not: `timedatectl set-time`"


class Offsets(StateRecord, frozen=True, kw_only=True):
    """How many seconds each member's clock was ahead, and this node's own clocks at that time."""

    ahead: tuple[float, ...]
    now: datetime
    monotonic: float


def ahead_by(theirs: datetime, sent: datetime, received: datetime) -> timedelta:
    """The offset that is certain: zero if `theirs` lies between the request and its answer."""
    return theirs - min(max(theirs, sent), received)


class HighestTime(StateRecord, frozen=True, kw_only=True):
    """The latest time that this node had reason to believe."""

    time: datetime


class Verdict(Struct, frozen=True, kw_only=True):
    """`heard` members answered since the boot, and `differ` of them are off by LIMIT or more. `why`
    and `remedy` are empty while nothing is wrong."""

    heard: int = 0
    differ: int = 0
    why: str = ""
    remedy: str = ""

    @property
    def off(self) -> bool:
        return bool(self.why)


def judge(
    offsets: Offsets | None,
    highest: HighestTime | None,
    *,
    now: datetime,
    monotonic: float,
    earliest: datetime,
    damaged: bool = False,
) -> Verdict:
    """Judge by the members that answered since the boot, or else by `highest`. No clock is right
    before `earliest`, when keel was built."""
    if now < earliest:
        built = codec.format_time(earliest)
        why = f"the clock is before {built}, when this version of keel was built"
        return Verdict(why=why, remedy=SET_RIGHT)
    if offsets is None or offsets.monotonic > monotonic:
        if damaged:
            return Verdict(why="no member was heard, and clock.json is damaged", remedy=ACCEPT)
        if highest is None or now >= highest.time:
            return Verdict()
        seen = codec.time_text(highest.time)
        why = f"no member was heard, and the clock is before {seen}, which it has seen"
        return Verdict(why=why, remedy=ACCEPT)
    stepped = (now - offsets.now).total_seconds() - (monotonic - offsets.monotonic)
    differ = sum(abs(ahead - stepped) >= LIMIT.total_seconds() for ahead in offsets.ahead)
    verdict = Verdict(heard=len(offsets.ahead), differ=differ)
    if 2 * differ <= verdict.heard:
        return verdict
    why = f"{differ} of {verdict.heard} members' clocks differ by five minutes or more"
    return replace(verdict, why=why, remedy=SET_RIGHT)


def vouched(verdict: Verdict, *, ntp: bool) -> bool:
    """Whether most members agree with the clock, or NTP does if none has answered."""
    return not verdict.off if verdict.heard else ntp
