"""Evaluates the measurements of `keel mesh etcd form --dry-run`. Pure.

Each check has a verdict, and a failed check has a remedy. A failed check is advice: it does not
make the command refuse. The limits follow from etcd's timers (heartbeat 300 ms, election timeout
5 s) and from its quota.
"""

from collections.abc import Iterator
from enum import StrEnum
from functools import partial
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcd.local.series import BESIDE, Version, version_text
from keel.mesh.etcdmsg.form_messages import Link, Measured
from keel.mesh.node.clock_skew import RESTART_NTP
from keel.mesh.wireguard.wg_config import FULL_PACKET
from keel.ports.local_etcd import ForeignEtcd
from keel.spec.model import MIN_MTU
from keel.values.record_types import replace
from keel.values.types import parse_version

ROUND_TRIP_SECONDS = 0.5  # an election takes several round trips; ten fit into its timeout
HELD_UP_SHARE = 0.25
"""The share of test connections that may be delayed or lost. Each connection needs two packets, so
this is a packet loss of about one eighth."""
CLOCK_SECONDS = 60.0  # at a difference of 300 s, members reject each other's messages
SYNC_SECONDS = 0.1  # a third of a heartbeat; every write waits for the disks of a majority
FREE_BYTES = 1 << 30
"""Four times the quota of 256 MiB: for the data, the log, an incoming snapshot, and for
defragmentation."""
LEAST_ETCD = (3, 5, 16)
FOREIGN = {
    ForeignEtcd.STRAY: "move /var/lib/etcd/default aside",
    ForeignEtcd.DATA: "move /var/lib/keel-etcd aside",
    ForeignEtcd.RUNNING: "find out what started it, and run `systemctl stop etcd`",
}
REMEDIES = {
    "answer": "run `keel mesh status` to see why {0} does not respond. If full-size packets are"
    f" lost, set network.wireguard.mtu to {MIN_MTU} on both nodes. The network between the nodes"
    f" must carry packets of {FULL_PACKET} bytes",
    "clock": f"{RESTART_NTP} on {{0}} or on this node, whichever has the wrong time",
    "mtu": f"set network.wireguard.mtu to at least {MIN_MTU} on {{0}}, and run `keel spec apply`"
    " there",
    "disk-free": f"free at least {FREE_BYTES >> 20} MiB under /var/lib on {{0}}",
    "disk-sync": "use a faster disk for /var/lib/keel-etcd on {0}, or reduce the load on the disk",
    "etcd-version": "install etcd-server {detail} on {0}",
    "foreign-etcd": "{0} has an etcd that keel does not manage. If that etcd is not needed,"
    " {detail} on {0}",
    "keel-version": "upgrade keel on {0} to {detail}",
    "round-trip": "connect {0} and {1} over a faster path. With a round trip above"
    f" {ROUND_TRIP_SECONDS * 1000:.0f} ms, etcd may lose its leader repeatedly",
    "loss": "fix the packet loss between {0} and {1}. Use `ping` to measure the loss",
}
"""The remedy for each check. {0} is the member, and {1} is the other end of a path."""


class Fitness(StrEnum):
    GO = "go"
    NO_GO = "no-go"
    UNKNOWN = "unknown"  # the value could not be measured; this is not a failure


class Check(Struct, frozen=True, kw_only=True):
    """The result of one measurement of a member or a path. Only a failed check has a remedy."""

    what: str
    where: str
    value: str
    verdict: Fitness
    remedy: str = ""


class Examined(Struct, frozen=True, kw_only=True):
    """A member's measurements, or `why` there are none.

    `ahead_seconds` is the offset of the member's clock from this node's clock.
    """

    name: str
    address: IPv6Address
    measured: Measured | None
    why: str = ""
    ahead_seconds: float | None = None


def checks(members: tuple[Examined, ...]) -> tuple[Check, ...]:
    """Return the checks of each member, then of keel's versions, then of each path.

    The first member is this node.
    """
    least_etcd = _least_etcd(members[0].measured)
    results = [check for member in members for check in _check_member(member, least_etcd)]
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


def _least_etcd(own: Measured | None) -> Version:
    """All members are advised to have this node's series, if keel supports that series."""
    series = parse_version(own.etcd or "")[:2] if own else ()
    return max(LEAST_ETCD, (*series, 0)) if series in BESIDE else LEAST_ETCD


def _check_member(member: Examined, least_etcd: Version) -> Iterator[Check]:
    report = member.measured
    ahead = member.ahead_seconds
    judge = partial(_judge, [member.name])
    if report is None:
        yield no_answer(member.name, member.why)
        return
    offset = "this node" if ahead is None else f"{ahead:+.0f} s"
    yield judge("clock", offset, abs(ahead or 0) < CLOCK_SECONDS)
    yield judge("mtu", str(report.mtu or "<none>"), (report.mtu or 0) >= MIN_MTU)
    yield check_free(member.name, report.free_bytes)
    yield check_sync(member.name, report.sync_seconds)
    etcd = parse_version(report.etcd or "")
    series = least_etcd[:2]
    wanted = f"{version_text(least_etcd)} or a later {version_text(series)} version"
    is_wanted = etcd >= least_etcd and etcd[:2] == series
    yield judge("etcd-version", report.etcd or "<none>", is_wanted, wanted)
    foreign = report.foreign
    yield judge("foreign-etcd", foreign.value, foreign not in FOREIGN, FOREIGN.get(foreign, ""))


def check_free(name: str, free_bytes: int) -> Check:
    return _judge([name], "disk-free", f"{free_bytes >> 20} MiB", free_bytes >= FREE_BYTES)


def check_sync(name: str, seconds: float | None) -> Check:
    if seconds is None:
        return _judge([name], "disk-sync", "<unknown>", None)
    return _judge([name], "disk-sync", f"{seconds * 1000:.1f} ms", seconds <= SYNC_SECONDS)


def _check_path(source: str, target: str, link: Link) -> list[Check]:
    judge = partial(_judge, [source, target])
    if link.answered == 0:
        remedy = (
            f"run `keel mesh status` on {source} and on {target}. A firewall between the two may"
            " block WireGuard's UDP port"
        )
        return [replace(judge("round-trip", "no answer", False), remedy=remedy)]
    seconds = link.seconds if link.seconds is not None else float("inf")
    lost = link.tried - link.answered + link.held_up
    return [
        judge("round-trip", f"{seconds * 1000:.0f} ms", seconds <= ROUND_TRIP_SECONDS),
        judge("loss", f"{lost} of {link.tried} held up", lost <= HELD_UP_SHARE * link.tried),
    ]


def _judge(where: list[str], what: str, value: str, good: bool | None, detail: str = "") -> Check:
    """Build a check. `good` is None if the value could not be measured."""
    verdict = {True: Fitness.GO, False: Fitness.NO_GO, None: Fitness.UNKNOWN}[good]
    remedy = REMEDIES[what].format(*where, detail=detail) if verdict is Fitness.NO_GO else ""
    return Check(what=what, where=" -> ".join(where), value=value, verdict=verdict, remedy=remedy)
