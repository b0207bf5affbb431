"""The go/no-go checks of `keel mesh etcd form --dry-run`, each with its remedy. Pure.

The limits follow from etcd's timers (heartbeat 300 ms, election 5 s) and from its quota.
"""

from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcdmsg.formmessages import Link, Measured
from keel.mesh.wireguard.wgconf import FULL_PACKET
from keel.ports.etcd import ForeignEtcd
from keel.spec.model import MIN_MTU

ROUND_TRIP_SECONDS = 0.5
"""An election takes some round trips: ten of them fit into its time-out."""
HELD_UP_SHARE = 0.25
"""Of all connections. Each needs two packets, so this is a packet loss of about an eighth."""
CLOCK_SECONDS = 60.0
"""keel itself stops at 300."""
SYNC_SECONDS = 0.1
"""A third of a heartbeat; every write waits for a majority's disks."""
FREE_BYTES = 1 << 30
"""The quota of 256 MiB four times: data, log, a snapshot on its way in, and room to defragment."""
LEAST_ETCD = (3, 5, 16)
FOREIGN = {
    ForeignEtcd.STRAY: "move /var/lib/etcd/default away",
    ForeignEtcd.DATA: "move /var/lib/keel-etcd away",
    ForeignEtcd.RUNNING: "`systemctl stop etcd`, and see who started it",
}
SILENT = (
    "`keel mesh status` here says why {name} gives no answer; where full packets do not pass,"
    f" network.wireguard.mtu: {MIN_MTU} on both sides, and the network between has to carry"
    f" {FULL_PACKET} bytes"
)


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
    newest = max((report.keel for report in reports.values()), default="", key=_parse_version)
    for name, report in reports.items():
        good, remedy = report.keel == newest, f"upgrade keel on {name} to {newest}"
        results.append(_judge("keel-version", name, report.keel, good=good, remedy=remedy))
    names = {member.address: member.name for member in members}
    for name, report in reports.items():
        for link in report.links:
            if link.peer in names:
                results += _check_path(name, names[link.peer], link)
    return tuple(results)


def no_answer(name: str, why: str) -> Check:
    return _judge("answer", name, why, good=False, remedy=SILENT.format(name=name))


def failed_checks(results: tuple[Check, ...]) -> tuple[Check, ...]:
    return tuple(check for check in results if check.verdict is Verdict.NO_GO)


def _check_member(member: Examined) -> list[Check]:
    report, name, ahead = member.measured, member.name, member.ahead_seconds
    if report is None:
        return [no_answer(name, member.why)]
    etcd, series = _parse_version(report.etcd or ""), ".".join(str(number) for number in LEAST_ETCD)
    sync = report.sync_seconds
    return [
        _judge(
            "clock",
            name,
            "this one" if ahead is None else f"{ahead:+.0f} s",
            good=ahead is None or abs(ahead) < CLOCK_SECONDS,
            remedy=f"set the wrong clock right: `timedatectl set-ntp true` on {name}, or here",
        ),
        _judge(
            "mtu",
            name,
            "<none>" if report.mtu is None else str(report.mtu),
            good=report.mtu is not None and report.mtu >= MIN_MTU,
            remedy=f"set network.wireguard.mtu to {MIN_MTU} at least on {name}, `keel spec apply`",
        ),
        _judge(
            "disk-free",
            name,
            f"{report.free_bytes >> 20} MiB",
            good=report.free_bytes >= FREE_BYTES,
            remedy=f"make room below /var/lib on {name}: at least {FREE_BYTES >> 20} MiB",
        ),
        _judge(
            "disk-sync",
            name,
            "<unknown>" if sync is None else f"{sync * 1000:.1f} ms",
            good=None if sync is None else sync <= SYNC_SECONDS,
            remedy=f"give {name} a faster disk for /var/lib/keel-etcd, or take load off it",
        ),
        _judge(
            "etcd-version",
            name,
            report.etcd or "<none>",
            good=etcd >= LEAST_ETCD and etcd[:2] == LEAST_ETCD[:2],
            remedy=f"install etcd-server {series} or a later one of its series on {name}",
        ),
        _judge(
            "foreign-etcd",
            name,
            report.foreign.value,
            good=report.foreign is ForeignEtcd.NONE,
            remedy=f"on {name}, if it is not needed: {FOREIGN.get(report.foreign)}",
        ),
    ]


def _check_path(source: str, target: str, link: Link) -> list[Check]:
    where = f"{source} -> {target}"
    if link.answered == 0:
        remedy = f"open UDP between {source} and {target}: `keel mesh status` on both"
        return [_judge("round-trip", where, "no answer", good=False, remedy=remedy)]
    seconds = link.seconds if link.seconds is not None else float("inf")
    lost = link.tried - link.answered + link.held_up
    return [
        _judge(
            "round-trip",
            where,
            f"{seconds * 1000:.0f} ms",
            good=seconds <= ROUND_TRIP_SECONDS,
            remedy=f"an etcd cluster over {ROUND_TRIP_SECONDS * 1000:.0f} ms loses its leader again"
            f" and again: bring {source} and {target} nearer to each other",
        ),
        _judge(
            "loss",
            where,
            f"{lost} of {link.tried} held up",
            good=lost <= HELD_UP_SHARE * link.tried,
            remedy=f"mend the path between {source} and {target}: `ping` shows what is lost",
        ),
    ]


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split(".") if part.isdigit())


def _judge(what: str, where: str, value: str, *, good: bool | None, remedy: str) -> Check:
    """`good`: None where it could not be measured."""
    verdict = Verdict.UNKNOWN if good is None else Verdict.GO if good else Verdict.NO_GO
    advice = remedy if verdict is Verdict.NO_GO else ""
    return Check(what=what, where=where, value=value, verdict=verdict, remedy=advice)
