"""Stores the evidence about this node's clock, and refuses to sign by a wrong one."""

from collections.abc import Iterable
from datetime import datetime

from keel import codec
from keel.errors import Refused
from keel.mesh.node import clock_skew, store
from keel.mesh.node.clock_skew import ACCEPT, SET_RIGHT, HighestTime, Offsets, Verdict
from keel.mesh.node.store import Node, others
from keel.ports import Host

UNCONFIRMED = (
    "no member was heard since the boot, and NTP does not keep it: nothing is renewed by it"
)


def explain_clock(host: Host) -> tuple[str, str]:
    """What is wrong and its remedy, also for a clock that nobody confirms. Asks NTP."""
    verdict = judge_clock(host)
    if not verdict.off and clock_is_unconfirmed(host, store.require(host)):
        return UNCONFIRMED, ACCEPT
    return verdict.why, verdict.remedy


def accept_clock(host: Host) -> datetime:
    """Take the operator's word that the clock is right, unless most members contradict it."""
    verdict, now = judge_clock(host), host.clock.now()
    if verdict.remedy == SET_RIGHT:
        raise Refused("clock-contradicted", verdict.why, SET_RIGHT)
    why = "from here on no time before it is believed"
    host.begin((True, "accept-clock", codec.time_text(now), why))
    save_highest_time(host, now)
    return now


def save_offsets(host: Host, times: Iterable[datetime], *, asked: datetime) -> None:
    """Store the offsets of the members' `times`. If nobody answered, the earlier ones stay."""
    now = host.clock.now()
    if ahead := tuple(clock_skew.ahead_by(time, asked, now).total_seconds() for time in times):
        offsets = Offsets(ahead=ahead, now=now, monotonic=host.clock.monotonic())
        store.save_hint(host, host.paths.clocks, offsets)


def advance_highest_time(host: Host) -> None:
    """Advance the highest time seen, if the members or NTP confirm the clock. Raises StateCorrupt,
    so that the sync replaces a damaged file."""
    highest, now = host.load(HighestTime, host.paths.clock), host.clock.now()
    if highest is not None and now - highest.time < clock_skew.LIMIT:
        return
    verdict = judge_clock(host)
    ntp = verdict.heard == 0 and host.machine.clock_synchronized()
    if clock_skew.vouched(verdict, ntp=ntp):
        save_highest_time(host, now)


def save_highest_time(host: Host, now: datetime) -> None:
    with store.locked(host):
        host.save(host.paths.clock, HighestTime(time=now))


def load_highest_time(host: Host) -> HighestTime | None:
    """None also if the file is damaged, which `judge_clock` holds against the clock."""
    return store.load_hint(host, HighestTime, host.paths.clock)


def judge_clock(host: Host) -> Verdict:
    existed, highest = host.files.exists(host.paths.clock), load_highest_time(host)
    return clock_skew.judge(
        store.load_hint(host, Offsets, host.paths.clocks),
        highest,
        damaged=existed and highest is None,
        now=host.clock.now(),
        monotonic=host.clock.monotonic(),
        earliest=host.machine.earliest_time(),
    )


def clock_is_off(host: Host) -> bool:
    return judge_clock(host).off


def clock_is_unconfirmed(host: Host, node: Node) -> bool:
    """Whether neither a member, NTP nor the operator has confirmed the clock since the boot. False
    on a node that is alone."""
    if not others(node) or judge_clock(host).heard:
        return False
    highest = load_highest_time(host)
    age = None if highest is None else (host.clock.now() - highest.time).total_seconds()
    if age is not None and 0 <= age <= host.clock.monotonic():  # kept since the boot
        return False
    return not host.machine.clock_synchronized()


def refuse_wrong_clock(host: Host) -> None:
    """Call this before signing anything that expires."""
    verdict = judge_clock(host)
    if verdict.off:
        raise Refused("clock-off", verdict.why, f"{verdict.remedy}; then run this again")
