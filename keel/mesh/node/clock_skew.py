"""Decides from the times in the members' signed answers whether this node's clock is right. Pure.

The offsets are stored with this node's wall clock and monotonic clock. If the wall clock is set
later, it moves against the monotonic clock. So the verdict changes at once, without a new query.
"""

from datetime import datetime, timedelta

from msgspec import Struct

from keel.formats import codec
from keel.mesh.membership.majority import is_majority
from keel.values.record_types import StateRecord, replace

LIMIT = timedelta(seconds=300)  # The channel refuses messages with a larger difference.
PROOF_SECONDS = 300.0
"""The operator may overrule older offsets, because they may come from members that have died."""

RESTART_NTP = "run `timedatectl set-ntp false && timedatectl set-ntp true`"
"""The advice of every hint about a wrong clock. It works whether NTP is on or off.

`set-ntp true` alone does nothing to a running service. systemd-timesyncd may then take 34 minutes
until its next query, and Debian's chrony steps the clock only in its first three updates.
"""
CORRECT_CLOCK = f"{RESTART_NTP}. Without an NTP server, see clock-off in docs/trouble.md"
ACCEPT = f"if the clock is right, run `keel mesh doctor --accept-clock`. Otherwise {CORRECT_CLOCK}"


class Offsets(StateRecord, frozen=True, kw_only=True):
    """How many seconds each member's clock was ahead, and this node's own clocks at that time."""

    ahead: tuple[float, ...]
    now: datetime
    monotonic: float


def ahead_by(theirs: datetime, sent: datetime, received: datetime) -> timedelta:
    """Return the least possible offset. It is zero if `theirs` is between request and answer."""
    return theirs - min(max(theirs, sent), received)


class HighestTime(StateRecord, frozen=True, kw_only=True):
    """The latest time that the members, NTP or the operator have confirmed."""

    time: datetime
    running: datetime | None = None
    """The last sync with a confirmed clock. After a boot, it shows how long this node was off."""


class ClockFinding(Struct, frozen=True, kw_only=True):
    """The result of a check of the clock.

    `heard` members responded at the last sync that reached any. The clocks of `differ` of them are
    off by LIMIT or more. `why` and `remedy` are empty if nothing is wrong.
    """

    heard: int = 0
    differ: int = 0
    why: str = ""
    remedy: str = ""
    is_proven: bool = False  # The clock is wrong, whatever the operator says.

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
) -> ClockFinding:
    """Check the clock against the members' clocks, or against `highest` if none has responded.

    A time before `earliest`, when keel was built, is always wrong.
    """
    if now < earliest:
        built = codec.format_time(earliest)
        why = f"the clock shows a time before {built}, when this version of keel was built"
        return ClockFinding(why=why, remedy=CORRECT_CLOCK, is_proven=True)
    if offsets is None or offsets.monotonic > monotonic:
        if damaged:
            why = "clock.json is damaged, and no member has confirmed the time since the boot"
            return ClockFinding(why=why, remedy=ACCEPT)
        if highest is None or now >= highest.time:
            return ClockFinding()
        seen = codec.time_text(highest.time)
        why = (
            f"the clock shows a time before {seen}, which was confirmed earlier. No member has"
            " confirmed the time since the boot"
        )
        return ClockFinding(why=why, remedy=ACCEPT)
    stepped = (now - offsets.now).total_seconds() - (monotonic - offsets.monotonic)
    differ = sum(abs(ahead - stepped) >= LIMIT.total_seconds() for ahead in offsets.ahead)
    verdict = ClockFinding(heard=len(offsets.ahead), differ=differ)
    if not is_majority(differ, of=verdict.heard):
        return verdict
    others = f"the clocks of {differ} of the {verdict.heard} members that responded"
    if verdict.heard == 1:
        others = "the clock of the only member that responded"
    elif differ == verdict.heard:
        others = f"the clocks of all {differ} members that responded"
    why = f"the clock differs by five minutes or more from {others}"
    if monotonic - offsets.monotonic > PROOF_SECONDS:
        why += ". No member has responded for some minutes"
        return replace(verdict, why=why, remedy=ACCEPT)
    return replace(verdict, why=why, remedy=CORRECT_CLOCK, is_proven=True)


def vouched(verdict: ClockFinding, *, ntp: bool) -> bool:
    """Whether the members confirm the clock. If no member has responded, NTP decides."""
    return not verdict.off if verdict.heard else ntp
