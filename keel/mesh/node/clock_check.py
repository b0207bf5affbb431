"""Stores the evidence about this node's clock, and refuses to sign while the clock is wrong.

Invariants:
(K1) The highest time seen advances only when the members, NTP or the operator confirm the clock. So
     a clock that jumps ahead cannot make the correct time look wrong afterwards.
(K2) The operator cannot accept a clock that most members have just contradicted, or a time before
     keel's build.
"""

from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime, timedelta

from keel.formats import codec
from keel.mesh.node import clock_skew, store
from keel.mesh.node.clock_skew import ACCEPT, CORRECT_CLOCK, ClockFinding, HighestTime, Offsets
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.results.errors import DiskTrouble, Refused
from keel.values.record_types import replace

RUNNING_STEP = timedelta(seconds=50)  # The file is written about once a minute, not in every sync.
UNCONFIRMED = (
    "neither a member nor NTP has confirmed the time since the boot, so no certificate is renewed"
)


def explain_clock(host: Host) -> tuple[str, str]:
    """Return the problem and its remedy, also for an unconfirmed clock. This queries NTP."""
    verdict = judge_clock(host)
    if not verdict.off and clock_is_unconfirmed(host, store.require(host)):
        return UNCONFIRMED, ACCEPT
    return verdict.why, verdict.remedy


def accept_clock(host: Host) -> datetime:
    """Store the operator's confirmation that the clock is right (K2)."""
    verdict = judge_clock(host)
    now = host.clock.now()
    if verdict.is_proven:
        raise Refused("clock-contradicted", verdict.why, CORRECT_CLOCK)
    why = f"accept the current time, {codec.time_text(now)}, as correct"
    host.begin((True, "accept-clock", codec.time_text(now), why))
    save_highest_time(host, now)
    if verdict.off:
        host.files.remove(host.paths.clocks)
    return now


def save_offsets(host: Host, times: Iterable[datetime], *, asked: datetime) -> None:
    """Store the offsets of the members' `times`. Without any, the stored offsets are kept."""
    now = host.clock.now()
    if ahead := tuple(clock_skew.ahead_by(time, asked, now).total_seconds() for time in times):
        offsets = Offsets(ahead=ahead, now=now, monotonic=host.clock.monotonic())
        store.save_optional(host, host.paths.clocks, offsets)


def advance_highest_time(host: Host) -> datetime | None:
    """Advance the stored times, if the members or NTP confirm the clock (K1).

    Return the time at which this node was last seen running, if that time was advanced. Raises
    StateCorrupt for a damaged file, so that the sync replaces that file.
    """
    highest = host.load(HighestTime, host.paths.clock)
    now = host.clock.now()
    last = highest.running if highest else None
    is_recent = highest is not None and now - highest.time < clock_skew.LIMIT
    if is_recent and last is not None and abs(now - last) < RUNNING_STEP:
        return None
    verdict = judge_clock(host)
    ntp = verdict.heard == 0 and host.machine.clock_synchronized()
    if not clock_skew.vouched(verdict, ntp=ntp):
        return None
    if highest is not None and is_recent:
        with store.locked(host), suppress(DiskTrouble):  # Only the log needs this time.
            host.save(host.paths.clock, replace(highest, running=now))
    else:
        save_highest_time(host, now)
    return last


def save_highest_time(host: Host, now: datetime) -> None:
    with store.locked(host):
        host.save(host.paths.clock, HighestTime(time=now, running=now))


def load_highest_time(host: Host) -> HighestTime | None:
    """Return None if the file is missing or damaged. `judge_clock` detects the damage."""
    return store.load_optional(host, HighestTime, host.paths.clock)


def judge_clock(host: Host) -> ClockFinding:
    existed = host.files.exists(host.paths.clock)
    highest = load_highest_time(host)
    return clock_skew.judge(
        store.load_optional(host, Offsets, host.paths.clocks),
        highest,
        damaged=existed and highest is None,
        now=host.clock.now(),
        monotonic=host.clock.monotonic(),
        earliest=host.machine.earliest_time(),
    )


def clock_is_off(host: Host) -> bool:
    return judge_clock(host).off


def clock_is_unconfirmed(host: Host, node: Node) -> bool:
    """Whether neither a member, NTP nor the operator has confirmed the clock since the boot.

    Always False on the only member of a mesh.
    """
    if not others(node) or judge_clock(host).heard:
        return False
    highest = load_highest_time(host)
    age = None if highest is None else (host.clock.now() - highest.time).total_seconds()
    if age is not None and 0 <= age <= host.clock.monotonic():  # stored since the boot
        return False
    return not host.machine.clock_synchronized()


def refuse_wrong_clock(host: Host) -> None:
    """Call this before signing anything that expires."""
    verdict = judge_clock(host)
    if verdict.off:
        raise Refused("clock-off", verdict.why, f"{verdict.remedy}. Then retry")


def refuse_unconfirmed_clock(host: Host) -> None:
    """Call this before a change after which the certificates must be renewed at once."""
    why, remedy = explain_clock(host)
    if why:
        raise Refused("clock-off", why, f"{remedy}. Then retry")
