"""The go/no-go checks of `keel mesh etcd form --dry-run`, each with its remedy. Pure.

The limits follow from etcd's timers (heartbeat 300 ms, election 5 s) and from its quota.
"""

from collections.abc import Iterator
from enum import StrEnum
from functools import partial
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcdmsg.formmessages import Link, Measured
from keel.mesh.wireguard.wgconf import FULL_PACKET
from keel.ports.local_etcd import ForeignEtcd
from keel.record_types import replace
from keel.spec.model import MIN_MTU
from keel.types import parse_version

ROUND_TRIP_SECONDS = 0.5  # an election takes some round trips: ten of them fit into its time-out
HELD_UP_SHARE = 0.25
"""Of all connections. Each needs two packets, so this is a packet loss of about an eighth."""
CLOCK_SECONDS = 60.0  # keel itself stops at 300
SYNC_SECONDS = 0.1  # a third of a heartbeat; every write waits for a majority's disks
FREE_BYTES = 1 << 30
"""The quota of 256 MiB four times: data, log, a snapshot on its way in, and room to defragment."""
LEAST_ETCD = "3.5.16"
FOREIGN = {
    ForeignEtcd.STRAY: "move /var/lib/etcd/default away",
    ForeignEtcd.DATA: "move /var/lib/keel-etcd away",
    ForeignEtcd.RUNNING: "`systemctl stop etcd`, and see who started it",
}
REMEDIES = {
    "answer": "`keel mesh status` here says why {0} gives no answer; where full packets do not"
    f" pass, network.wireguard.mtu: {MIN_MTU} on both sides, and the network between has to carry"
    f" {FULL_PACKET} bytes",
    "clock": "set the wrong clock right: `timedatectl set-ntp true` on {0}, or here",
    "mtu": f"set network.wireguard.mtu to {MIN_MTU} at least on {{0}}, `keel spec apply`",
    "disk-free": f"make room below /var/lib on {{0}}: at least {FREE_BYTES >> 20} MiB",
    "disk-sync": "give {0} a faster disk for /var/lib/keel-etcd, or take load off it",
    "etcd-version": f"install etcd-server {LEAST_ETCD} or a later one of its series on {{0}}",
    "foreign-etcd": "on {0}, if it is not needed: {detail}",
    "keel-version": "upgrade keel on {0} to {detail}",
    "round-trip": f"an etcd cluster over {ROUND_TRIP_SECONDS * 1000:.0f} ms loses its leader again"
    " and again: bring {0} and {1} nearer to each other",
    "loss": "mend the path between {0} and {1}: `ping` shows what is lost",
}
"""By check. {0} is the member, {1} the other end of a path."""


class Verdict(StrEnum):
    GO = "go"
    NO_GO = "no-go"
    UNKNOWN = "unknown"  # could not be measured; does not count against


class Check(Struct, frozen=True, kw_only=True):
    """One measurement of a member or of a path. Only a no-go has a remedy."""

    what: str
    where: str
    value: str
    verdict: Verdict
    remedy: str = ""


class Examined(Struct, frozen=True, kw_only=True):
    """A member's measurements, or `why` there are none. `ahead_seconds` is its clock's offset."""

    name: str
    address: IPv6Address
    measured: Measured | None
    why: str = ""
    ahead_seconds: float | None = None


def checks(members: tuple[Examined, ...]) -> tuple[Check, ...]:
    """The checks of each member, then of keel's versions, then of each path."""
    results = [check for member in members for check in _check_member(member)]
    reports = {member.name: member.measured for member in members if member.measured is not None}
    newest = max((report.keel for report in reports.values()), default="", key=parse_version)
    for name, report in reports.items():
        results.append(_judge([name], "keel-version", report.keel, report.keel == newest, newest))
    names = {member.address: member.name for member in members}
    for name, report in reports.items():
        for link in report.links:
            if link.peer in names:
                results += _check_path(name, names[link.peer], link)
    return tuple(results)


def no_answer(name: str, why: str) -> Check:
    return _judge([name], "answer", why, False)


def _check_member(member: Examined) -> Iterator[Check]:
    report, ahead, judge = member.measured, member.ahead_seconds, partial(_judge, [member.name])
    if report is None:
        yield no_answer(member.name, member.why)
        return
    offset = "this one" if ahead is None else f"{ahead:+.0f} s"
    yield judge("clock", offset, abs(ahead or 0) < CLOCK_SECONDS)
    yield judge("mtu", str(report.mtu or "<none>"), (report.mtu or 0) >= MIN_MTU)
    yield judge("disk-free", f"{report.free_bytes >> 20} MiB", report.free_bytes >= FREE_BYTES)
    if (sync := report.sync_seconds) is None:
        yield judge("disk-sync", "<unknown>", None)
    else:
        yield judge("disk-sync", f"{sync * 1000:.1f} ms", sync <= SYNC_SECONDS)
    etcd, least = parse_version(report.etcd or ""), parse_version(LEAST_ETCD)
    yield judge("etcd-version", report.etcd or "<none>", etcd >= least and etcd[:2] == least[:2])
    foreign = report.foreign
    yield judge("foreign-etcd", foreign.value, foreign not in FOREIGN, FOREIGN.get(foreign, ""))


def _check_path(source: str, target: str, link: Link) -> list[Check]:
    judge = partial(_judge, [source, target])
    if link.answered == 0:
        remedy = f"open UDP between {source} and {target}: `keel mesh status` on both"
        return [replace(judge("round-trip", "no answer", False), remedy=remedy)]
    seconds = link.seconds if link.seconds is not None else float("inf")
    lost = link.tried - link.answered + link.held_up
    return [
        judge("round-trip", f"{seconds * 1000:.0f} ms", seconds <= ROUND_TRIP_SECONDS),
        judge("loss", f"{lost} of {link.tried} held up", lost <= HELD_UP_SHARE * link.tried),
    ]


def _judge(where: list[str], what: str, value: str, good: bool | None, detail: str = "") -> Check:
    """`good`: None where it could not be measured."""
    verdict = Verdict.UNKNOWN if good is None else Verdict.GO if good else Verdict.NO_GO
    remedy = REMEDIES[what].format(*where, detail=detail)
    advice = remedy if verdict is Verdict.NO_GO else ""
    return Check(what=what, where=" -> ".join(where), value=value, verdict=verdict, remedy=advice)
