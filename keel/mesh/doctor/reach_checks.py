"""Judges which members this node reaches, and how the other members see this node. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv4Address, IPv6Address

from msgspec import Struct

from keel.mesh.doctor.findings import Check
from keel.mesh.invite.fallback import public
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.deciding import path_warnings, unreachable
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.monitoring.problems.catalog import finding
from keel.mesh.monitoring.problems.codes import SILENT_MEMBER, Code
from keel.mesh.monitoring.problems.problem import Problem, Topic
from keel.mesh.reach import relay_addresses
from keel.text.durations import duration
from keel.values.record_types import replace
from keel.values.types import Endpoint

FORWARD_PORT = (
    "a new path can take two minutes to become direct. If the finding remains, forward a UDP port"
    " to this node, add the public address and port to network.wireguard.endpoints in the spec, and"
    " run `keel spec apply`. See docs/network.md"
)
LEAVE_HUB = (
    "the path runs inside another WireGuard network, whose hub forwards the packets. Run"
    ' `wg show interfaces` to find that network, and see "Retire wg0" in docs/install.md'
)


class NatKind(StrEnum):
    """The values appear in JSON."""

    UNKNOWN = "unknown"
    NONE = "none"
    KEEPS_PORT = "keeps-port"
    CHANGES_PORT = "changes-port"
    VARIES = "varies"


_NAT_TEXTS = {
    NatKind.UNKNOWN: "no member reports a direct path",
    NatKind.NONE: "none, seen at {}",
    NatKind.KEEPS_PORT: "NAT that keeps the port, seen at {}",
    NatKind.CHANGES_PORT: "NAT that changes the port, seen at {}",
    NatKind.VARIES: "NAT with another address or port for each member",
}


class Nat(Struct, frozen=True, kw_only=True):
    """The field `nat` of `keel mesh doctor --json`.

    `seen` has the endpoint from which each member receives this node's packets.
    """

    kind: NatKind
    seen: Mapping[str, Endpoint]


def udp(mesh: MeshReport, now: datetime, *, is_blocked_here: bool) -> Check:
    """`is_blocked_here` means that there is a finding about this node's routes or firewall."""
    up = [report.member for report in mesh.members if report.state is Liveness.UP]
    relayed = [member.display for member in up if path_warnings.relay_name(mesh, member)]
    detail = f"{len(up)} of {len(mesh.members)} other members respond"
    if relayed:
        detail += f", {join_names(relayed)} through a relay"
    is_silent = not any(report.heard or report.state is Liveness.UP for report in mesh.members)
    is_explained = is_blocked_here or unreachable.members(mesh) or _lacks_addresses(mesh)
    if is_silent and len(mesh.members) > 1 and mesh.device and not is_explained:
        return Check(Topic.UDP, detail, (_no_packets(mesh, now),))
    return Check(Topic.UDP, detail)


def _lacks_addresses(mesh: MeshReport) -> bool:
    """Whether the host name of every other member has failed to resolve."""
    return all(report.member.display in mesh.failed_lookups for report in mesh.members)


def with_peer(problem: Problem, mesh: MeshReport, now: datetime) -> Problem:
    """Add WireGuard's view as evidence, if the problem is a silent member."""
    for report in mesh.members:
        if problem.code in SILENT_MEMBER and problem.subject == report.member.display:
            return replace(problem, evidence=(_describe_peer(mesh, report, now),))
    return problem


def _no_packets(mesh: MeshReport, now: datetime) -> Problem:
    return finding(
        Code.UDP_SILENT,
        *(_describe_peer(mesh, report, now) for report in mesh.members),
        "the checks of this node's routes and firewall found no cause",
    )


def _describe_peer(mesh: MeshReport, report: MemberReport, now: datetime) -> str:
    name = report.member.display
    peer = report.peer
    if peer is None:
        return f"WireGuard has no peer for {name}"
    facts = [f"endpoint {peer.endpoint or '<none>'}", "no handshake"]
    if peer.endpoint and relay_addresses.is_relayed(peer.endpoint):
        relay = relay_addresses.relay_of(mesh.node.roster, peer.endpoint)
        facts[0] = f"through {mesh.node.name_of(relay) if relay else 'an unknown relay'}"
    if peer.latest_handshake:
        facts[1] = f"last handshake {duration((now - peer.latest_handshake).total_seconds())} ago"
    facts.append("packets arrive" if report.heard else "no packet arrived")
    return f"{name}: {', '.join(facts)}"


def packet_size(mesh: MeshReport) -> Check:
    """The ping of `keel mesh status` is larger than a packet, and `path-mtu` is the finding."""
    up = [report.member.display for report in mesh.members if report.state is Liveness.UP]
    if not up or mesh.device is None:
        return Check(Topic.PACKET_SIZE, "no member responds to full-size packets", is_known=False)
    return Check(Topic.PACKET_SIZE, f"packets of {mesh.device.mtu} bytes reach {join_names(up)}")


def classify(
    seen: Mapping[str, Endpoint], own: Collection[IPv4Address | IPv6Address], port: int
) -> Nat:
    """`own` has this machine's addresses, and `port` is WireGuard's port.

    A member in the same private network sees no translation, so it says nothing about the NAT.
    """
    translated = set(seen.values()) - {Endpoint(host=host, port=port) for host in own}
    if not translated:
        kind = NatKind.NONE if seen else NatKind.UNKNOWN
    elif len(translated) > len({endpoint.host.version for endpoint in translated}):
        kind = NatKind.VARIES
    elif all(endpoint.port == port for endpoint in translated):
        kind = NatKind.KEEPS_PORT
    else:
        kind = NatKind.CHANGES_PORT
    return Nat(kind=kind, seen=seen)


def nat(
    found: Nat, mesh: MeshReport, published: Sequence[Endpoint], *, limits_tolerance: bool
) -> Check:
    """NAT and relays are no faults. `published` has the endpoints in the spec.

    `limits_tolerance` means that direct paths would give etcd a higher fault tolerance.
    """
    seen = tuple(f"{name} sees this node at {at}" for name, at in sorted(found.seen.items()))
    findings = list(_wrong_endpoint(found, published, seen))
    relays = {r.member.display: path_warnings.relay_name(mesh, r.member) for r in mesh.members}
    paths = [f"this node reaches {name} through {relay}" for name, relay in relays.items() if relay]
    if paths and limits_tolerance:
        findings.append(
            finding(
                Code.PATH_RELAYED,
                *paths,
                *seen,
                text="this node needs a relay, and the paths limit etcd's fault tolerance",
                remedy=LEAVE_HUB if _uses_hub(mesh) else FORWARD_PORT,
            )
        )
    endpoints = list(found.seen.values())
    example = next(iter(public(endpoints) or endpoints), None)
    detail = _NAT_TEXTS[found.kind].format(example)
    if paths and limits_tolerance:  # The kind of NAT alone would not explain the finding.
        detail = "; ".join(paths)
    return Check(Topic.NAT, detail, tuple(findings), is_known=bool(found.seen))


def _uses_hub(mesh: MeshReport) -> bool:
    """Whether a path has a relay although this node sends to an ordinary endpoint."""
    own = mesh.topology.reports[mesh.node.key]
    return any(
        path.relay and report.peer and not relay_addresses.is_relayed(report.peer.endpoint)
        for report in mesh.members
        if (path := own.get(report.member.key))
    )


def _wrong_endpoint(
    found: Nat, published: Sequence[Endpoint], seen: tuple[str, ...]
) -> Iterator[Problem]:
    """Compare only addresses, because a router may forward one port and send from another."""
    actual = {endpoint.host for endpoint in public(found.seen.values())}
    versions = {host.version for host in actual}
    stated = [endpoint for endpoint in public(published) if endpoint.host.version in versions]
    if stated and actual.isdisjoint(endpoint.host for endpoint in published):
        yield finding(
            Code.ENDPOINT_DIFFERS, f"the spec publishes {join_names(map(str, stated))}", *seen
        )
