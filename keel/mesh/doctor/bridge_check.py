"""Checks that packets from a bridge, or from an interface for guests, can reach the mesh. Pure.

keel cannot send a packet from a container or a guest. So the result is "ok" only if keel's rules
admit every bridge, the kernel forwards, and no other firewall sees the packets.

An interface is "listed" if `network.bridges` in the spec names it.

An unlisted bridge is no finding, because only the operator knows which containers need the mesh.
The status adds the warning for a bridge that seems to be renamed or mistyped. An unlisted WireGuard
interface is a finding only if it is named as in docs/guests.md, because it may be any other VPN.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from keel.mesh.doctor import firewall_remedies, nft_rules
from keel.mesh.doctor.findings import SEE_BELOW, Check
from keel.mesh.doctor.firewall_remedies import Match
from keel.mesh.doctor.nft_rules import Packet, Table
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.problems.catalog import finding
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Topic
from keel.mesh.wireguard.bridge_survey import BLOCKING_CHAIN, Bridges
from keel.values.record_types import replace

GUESTS = "guest"  # the beginning of the name of an interface for guests
HOOKS = ("prerouting", "input", "forward", "postrouting")
KEEP_ROUTE = (
    "If the kernel gets its IPv6 route from router advertisements, set accept_ra to 2 on that"
    " interface first, because forwarding removes the route otherwise"
)


class Way(Struct, frozen=True, kw_only=True):
    """What decides whether the packets of one listed interface can reach the mesh."""

    fault: str | None
    """Why the interface is unsuitable. `keel spec apply` refuses such an interface, but it may have
    appeared or changed later."""
    versions: Sequence[int]  # the IP versions that both the interface and the mesh have
    forwarding_off: Sequence[str]  # the names of sysctls


class Facts(Struct, frozen=True, kw_only=True):
    interface: str  # the mesh's
    bridges: Bridges
    ways: Mapping[str, Way]
    tunnels: Sequence[str]  # unlisted WireGuard interfaces that `network.bridges` would accept
    tables: Sequence[Table]  # those of other programs
    has_legacy_firewall: bool


def check(facts: Facts) -> Check | None:
    """Return None on a machine without any bridge."""
    if findings := tuple(_findings(facts)):
        return Check(Topic.BRIDGES, SEE_BELOW, findings)
    admitted = [f"keel's rules admit {join_names(facts.ways)}"] if facts.ways else []
    doubts = list(_doubts(facts))
    if not admitted and not doubts:
        return None
    return Check(Topic.BRIDGES, "; ".join(admitted + doubts), is_known=not doubts)


def _findings(facts: Facts) -> Iterator[Problem]:
    for name, way in facts.ways.items():
        if way.fault:
            evidence = f"network.bridges lists {name}, which {way.fault}"
            yield finding(Code.BRIDGE_LAN, evidence, subject=name)
            continue
        if name.startswith(GUESTS) and not way.versions:
            evidence = f"{name} has only IPv4, and this node has no IPv4 address in the mesh"
            remedy = "on every member, set network.ipv4_range"
            yield finding(Code.GUESTS_BLOCKED, evidence, subject=name, detail=remedy)
        if way.forwarding_off:
            yield _forwarding_finding(name, way.forwarding_off)
        yield from _firewall_findings(facts, name, way)
    for name in facts.tunnels:
        if name.startswith(GUESTS):
            evidence = f"{name} is a WireGuard interface, and is not in network.bridges"
            remedy = f"add {name} to network.bridges"
            yield finding(Code.GUESTS_BLOCKED, evidence, subject=name, detail=remedy)


def _forwarding_finding(name: str, settings: Sequence[str]) -> Problem:
    found = finding(
        Code.FORWARDING_OFF,
        *(f"{setting} is 0" for setting in settings),
        subject=name,
        detail=" ".join(f"{setting}=1" for setting in settings),
    )
    has_ipv6 = any(setting.startswith("net.ipv6.") for setting in settings)
    return replace(found, remedy=f"{found.remedy}. {KEEP_ROUTE}") if has_ipv6 else found


def _firewall_findings(facts: Facts, name: str, way: Way) -> Iterator[Problem]:
    """Report a firewall that drops all TCP packets from this interface to the mesh.

    keel does not know which ports the operator needs, so one open port is enough.
    """
    mesh = facts.interface
    packet = Packet(
        hook="forward", version=4, protocol="tcp", port=None, interface=name, forwarded_to=mesh
    )
    packets = (
        replace(packet, version=version, source_port=nft_rules.CLIENT_SOURCE_PORT)
        for version in way.versions
    )
    if drops := [drop for each in packets if (drop := nft_rules.find_drop(facts.tables, each))]:
        match = replace(_forwarded(name, mesh), back=_forwarded(mesh, name))
        yield finding(
            Code.FIREWALL_FORWARD,
            *dict.fromkeys(f"{drop.place}: {drop.rule}" for drop in drops),
            subject=name,
            remedy=firewall_remedies.remedy(drops, match, ufw_drops_ipv6=False),
        )


def _forwarded(source: str, target: str) -> Match:
    return Match(
        nft=f"iifname {source} oifname {target}",
        iptables=f"-i {source} -o {target}",
        ufw=f"in on {source} out on {target}",
        firewalld=f"--zone=trusted --add-interface={source}",
    )


def _doubts(facts: Facts) -> Iterator[str]:
    """Yield each reason why the result is not "ok", although it has no finding."""
    if facts.bridges.missing:
        yield f"this machine has no {join_names(facts.bridges.missing)}"
    if unlisted := (*facts.bridges.unlisted, *facts.tunnels):
        yield f"{BLOCKING_CHAIN} blocks {join_names(unlisted)} (not in network.bridges)"
    if stranded := [name for name, way in facts.ways.items() if not way.versions]:
        yield f"without network.ipv4_range, the mesh has no address for {join_names(stranded)}"
    versions = {version for way in facts.ways.values() for version in way.versions}
    has_filter = any(
        nft_rules.possible_drops(facts.tables, hook, version)
        for hook in HOOKS
        for version in versions
    )
    if versions and (has_filter or facts.has_legacy_firewall):
        yield "found nothing blocked, but cannot send a bridge's packets through the firewall"
