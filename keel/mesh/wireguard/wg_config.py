"""Parses the output of `wg` and `ip`, and plans the changes to an interface's peers. Pure.

Invariants:
* A peer has exactly one allowed IPv6 address, a /128. Otherwise it has only its relay networks and
  its IPv4 address.
* Removals come first. So no step takes an address away from another peer.
* A peer that is correct is not touched, and keeps its session.
* (G1) A plan never replaces an endpoint that WireGuard knows, because WireGuard follows a peer that
  moves. A member's new key inherits the endpoint of its old key.
"""

import json
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from ipaddress import IPV4LENGTH, IPv4Address, IPv4Interface, IPv6Address, IPv6Interface, ip_network

from msgspec import Struct

from keel.ports import WgDevice, WgPeer, WgPeerState
from keel.results.errors import BadValue
from keel.spec.model import MAX_MTU, MIN_MTU
from keel.values.record_types import replace
from keel.values.types import RELAY_NETWORK, Endpoint, WgKey, parse_wg_key

FULL_PACKET = MIN_MTU + 80  # The size on the underlay, with the WireGuard, UDP and IPv6 headers.
RELAYED_PACKET = MAX_MTU + 60  # The size in the tunnel, with the WireGuard, UDP and IPv4 headers.

_NONE = "(none)"


class LinkFacts(Struct, frozen=True, kw_only=True):
    mtu: int
    up: bool
    kind: str  # This is `wireguard` for the kernel's interface, and `tun` for wireguard-go.
    addresses: tuple[IPv6Interface, ...]  # Only the global addresses are listed.
    ipv4_addresses: tuple[IPv4Interface, ...] = ()  # Only those that keel may have set.
    batch_packets: int = 1  # The most packets that the kernel passes to the interface at once.


Change = WgPeer | WgKey
"""A peer to set, or the key of a peer to remove. An endpoint of None keeps the current endpoint."""


def parse_dump(text: str) -> tuple[WgKey | None, int, tuple[WgPeerState, ...]]:
    """Return the public key, port and peers from `wg show NAME dump`, without the private key."""
    try:
        (_, public, port, _), *peers = (line.split("\t") for line in text.splitlines())
        key = None if public == _NONE else parse_wg_key(public)
        return key, int(port), tuple(map(_parse_peer, peers))
    except ValueError as error:
        raise BadValue("wg", "cannot parse the output of `wg show NAME dump`") from error


def parse_link(text: str) -> LinkFacts:
    """Parse the output of `ip -j -d address show dev NAME`."""
    try:
        (link,) = json.loads(text)
        ipv4_addresses = (
            IPv4Interface((address["local"], address["prefixlen"]))
            for address in link.get("addr_info", ())
            if address.get("family") == "inet" and _may_be_keels(address)
        )
        return LinkFacts(
            mtu=int(link["mtu"]),
            up="UP" in link["flags"],
            kind=str(link.get("linkinfo", {}).get("info_kind", "")),
            addresses=tuple(
                IPv6Interface((address["local"], address["prefixlen"]))
                for address in link.get("addr_info", ())
                if address.get("family") == "inet6" and address.get("scope") == "global"
            ),
            ipv4_addresses=tuple(ipv4_addresses),
            batch_packets=int(link.get("gso_max_segs", 1)),
        )
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise BadValue("ip", "cannot parse the output of `ip -j address show`") from error


def parse_fragmented(snmp: str, snmp6: str) -> int:
    """Return the number of fragmented packets in /proc/net/snmp and /proc/net/snmp6."""
    try:
        names, values = (line.split() for line in snmp.splitlines() if line.startswith("Ip:"))
        ipv6 = snmp6.split()
        return int(values[names.index("FragOKs")]) + int(ipv6[ipv6.index("Ip6FragOKs") + 1])
    except (ValueError, IndexError) as error:
        raise BadValue("/proc/net", "cannot parse the counters in snmp and snmp6") from error


def _may_be_keels(address: Mapping[str, object]) -> bool:
    """No address of keel creates a route. An ordinary address of the operator does."""
    creates_route = address["prefixlen"] != IPV4LENGTH and not address.get("noprefixroute")
    return IPv4Address(address["local"]) in RELAY_NETWORK or not creates_route


def find_peer(device: WgDevice | None, key: WgKey | None) -> WgPeerState | None:
    return next((peer for peer in device.peers if peer.key == key), None) if device else None


def peer_for(
    peers: Iterable[WgPeerState], address: IPv4Address | IPv6Address
) -> WgPeerState | None:
    """Return the peer to which WireGuard sends packets for the address. The longest prefix wins."""
    owners = {ip_network(allowed): peer for peer in peers for allowed in peer.allowed}
    matches = [network for network in owners if address in network]
    return owners[max(matches, key=lambda network: network.prefixlen)] if matches else None


def plan_peers(wanted: Iterable[WgPeer], current: Iterable[WgPeerState]) -> tuple[Change, ...]:
    """Return the changes that lead to the wanted peers, which must differ in key and address."""
    peers = tuple(wanted)
    owners = {_allowed(peer): peer.key for peer in peers}
    present = {peer.key: peer for peer in current}
    keys = frozenset(owners.values())
    removed = {
        key
        for key, peer in present.items()
        if key not in keys or any(owners.get(address, key) != key for address in peer.allowed)
    }
    obsolete = [state for key, state in present.items() if key not in keys]
    changes: list[Change] = [key for key in present if key in removed]
    for peer in peers:
        state = present.get(peer.key)
        if state is None:
            changes.append(replace(peer, endpoint=_inherited_endpoint(peer, obsolete)))
        elif peer.key in removed:  # It was removed only because another peer gets its address.
            changes.append(replace(peer, endpoint=state.endpoint or peer.endpoint))
        elif not _matches(peer, state):
            changes.append(replace(peer, endpoint=None) if state.endpoint else peer)
    return tuple(changes)


def _inherited_endpoint(peer: WgPeer, obsolete: Iterable[WgPeerState]) -> Endpoint | None:
    """Prefer the endpoint of the peer that had this address, which was the same member (G1)."""
    known = (state.endpoint for state in obsolete if _allowed(peer) in state.allowed)
    return next(known, None) or peer.endpoint


def _matches(peer: WgPeer, state: WgPeerState) -> bool:
    return (
        set(state.allowed) == set(allowed_ips(peer))
        and state.keepalive_seconds == peer.keepalive_seconds
        and state.has_preshared == (peer.preshared is not None)
        and (state.endpoint is not None or peer.endpoint is None)
    )


def allowed_ips(peer: WgPeer) -> tuple[str, ...]:
    return (_allowed(peer), *map(str, peer.ipv4_networks))


def _allowed(peer: WgPeer) -> str:
    return f"{peer.allowed.compressed}/128"


def _parse_peer(fields: list[str]) -> WgPeerState:
    public, preshared, endpoint, allowed, handshake, received, _sent, keepalive = fields
    known = endpoint != _NONE and "%" not in endpoint  # A link-local endpoint is of no use.
    return WgPeerState(
        key=parse_wg_key(public),
        endpoint=Endpoint.parse(endpoint) if known else None,
        allowed=() if allowed == _NONE else tuple(allowed.split(",")),
        latest_handshake=datetime.fromtimestamp(int(handshake), UTC) if int(handshake) else None,
        received_bytes=int(received),
        keepalive_seconds=0 if keepalive == "off" else int(keepalive),
        has_preshared=preshared != _NONE,
    )
