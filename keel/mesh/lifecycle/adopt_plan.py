"""The decisions of `keel mesh adopt`: the new settings, and what depends on the old interface.

The "old interface" is a WireGuard interface that keel does not manage, such as wg0. Pure.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_network

from msgspec import Struct

from keel.mesh.invite.token import MAX_ENDPOINTS
from keel.mesh.reach.messages import MemberPath
from keel.mesh.wireguard.wg_config import peer_for
from keel.ports import WgPeerState
from keel.ports.links import Link
from keel.results.errors import Refused
from keel.values.types import Endpoint, SigningKey, WgKey

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network

LAST_PORT = 65535


class OldPeer(Struct, frozen=True, kw_only=True):
    """A peer of the old interface, and the members whose addresses are routed to that peer."""

    key: WgKey
    allowed: tuple[str, ...]
    members: tuple[str, ...]


def free_port(wanted: int, taken: Collection[int]) -> int:
    """Return `wanted`, or else the next port that is free."""
    for port in range(wanted, LAST_PORT + 1):
        if port not in taken:
            return port
    raise Refused(
        "adopt-no-port",
        f"all UDP ports from {wanted} upward are in use",
        "set network.wireguard.port in /etc/keel/spec.yaml to a lower port",
    )


def address_on(link: Link) -> Address:
    """Return this node's address on the old interface. IPv4 is preferred."""
    addresses = [one.ip for one in link.addresses if not Endpoint(host=one.ip, port=1).is_special()]
    if not addresses:
        raise Refused(
            "adopt-no-address",
            f"{link.name} has no address at which its peers could reach this node",
            f"add an `Address` line to /etc/wireguard/{link.name}.conf, and restart the interface",
        )
    return min(addresses, key=lambda address: address.version)


def endpoints(
    written: Sequence[str], own: Sequence[Endpoint], inner: Endpoint, *, old_port: int
) -> list[str]:
    """Return the spec's new endpoints. `inner` is this node's endpoint on the old interface.

    The entries that the operator has `written` stay, and follow a change of the port. Without such
    entries, the list begins with the machine's `own` endpoints. `inner` is tried last, but must fit
    into a token.
    """
    entries = [_with_port(entry, old_port, inner.port) for entry in written]
    if len(set(map(_canonical, entries))) < len(entries):  # Both ports were already listed.
        entries = list(written)
    entries = entries or [str(endpoint) for endpoint in own[: MAX_ENDPOINTS - 1]]
    if str(inner) not in map(_canonical, entries):
        entries.append(str(inner))
    if str(inner) not in map(_canonical, entries[:MAX_ENDPOINTS]):
        raise Refused(
            "adopt-endpoints",
            f"a token has room for {MAX_ENDPOINTS} endpoints, and {inner} would not be among them",
            f"shorten network.wireguard.endpoints in /etc/keel/spec.yaml to {MAX_ENDPOINTS - 1}"
            " entries",
        )
    return entries


def _with_port(entry: str, old: int, new: int) -> str:
    host, _, port = entry.strip().rpartition(":")
    return f"{host}:{new}" if int(port) == old != new else entry


def _canonical(entry: str) -> str:
    with suppress(ValueError):  # The entry may be a host name.
        return str(Endpoint.parse(entry.strip()))
    return entry.strip().lower()


def old_peers(
    peers: Sequence[WgPeerState], members: Mapping[str, Iterable[Address]]
) -> tuple[OldPeer, ...]:
    """Assign each member's addresses to the peer that WireGuard would choose for them."""
    behind: dict[WgKey, set[str]] = {peer.key: set() for peer in peers}
    for name, addresses in members.items():
        for address in addresses:
            if peer := peer_for(peers, address):
                behind[peer.key].add(name)
    return tuple(
        OldPeer(key=peer.key, allowed=peer.allowed, members=tuple(sorted(behind[peer.key])))
        for peer in peers
    )


def routed_networks(link: Link, peers: Iterable[OldPeer]) -> tuple[Network, ...]:
    """Return the networks behind members that this node routes through the old interface.

    keel cannot know which other hosts these networks contain.
    """
    allowed = [ip_network(text) for peer in peers if peer.members for text in peer.allowed]
    return tuple(
        network
        for network in allowed
        if network.num_addresses > 1 and any(network.overlaps(route) for route in link.routes)
    )


def is_inside(link: Link, address: Address) -> bool:
    """Whether the address belongs to the old interface's networks. A default route does not count.

    Some configurations split a default route into two routes with a prefix length of 1.
    """
    networks = (*link.routes, *(own.network for own in link.addresses))
    return any(address in network for network in networks if network.prefixlen > 1)


def members_inside(paths: Iterable[MemberPath], inside: Collection[Address]) -> set[SigningKey]:
    """Return the members that one node reaches at an address `inside`, or through such a member."""
    known = tuple(paths)
    direct = {path.member for path in known if path.endpoint and path.endpoint.host in inside}
    return direct | {path.member for path in known if path.relay in direct}
