"""Parses the output of `wg` and `ip`, and plans the changes to an interface's peers."""

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from ipaddress import IPv6Interface

from msgspec import Struct

from keel.errors import BadValue
from keel.ports import WgDevice, WgPeer, WgPeerState
from keel.record_types import replace
from keel.spec.model import MIN_MTU
from keel.types import Endpoint, WgKey, parse_wg_key

FULL_PACKET = MIN_MTU + 80  # on the underlay, with the headers of WireGuard, UDP and IPv6

_NONE = "(none)"


class LinkFacts(Struct, frozen=True, kw_only=True):
    mtu: int
    up: bool
    kind: str  # `wireguard` in the kernel, `tun` with wireguard-go
    addresses: tuple[IPv6Interface, ...]  # the global ones


Change = WgPeer | WgKey
"""A peer to set (an endpoint of None keeps the present one), or the key of a peer to remove."""


def parse_dump(text: str) -> tuple[WgKey | None, int, tuple[WgPeerState, ...]]:
    """The public key, port and peers in `wg show NAME dump`. The private key is dropped."""
    try:
        (_, public, port, _), *peers = (line.split("\t") for line in text.splitlines())
        key = None if public == _NONE else parse_wg_key(public)
        return key, int(port), tuple(map(_parse_peer, peers))
    except ValueError as error:
        raise BadValue("wg", "not what `wg show NAME dump` prints") from error


def parse_link(text: str) -> LinkFacts:
    """Parse the output of `ip -j -d address show dev NAME`."""
    try:
        (link,) = json.loads(text)
        return LinkFacts(
            mtu=int(link["mtu"]),
            up="UP" in link["flags"],
            kind=str(link.get("linkinfo", {}).get("info_kind", "")),
            addresses=tuple(
                IPv6Interface((address["local"], address["prefixlen"]))
                for address in link.get("addr_info", ())
                if address.get("family") == "inet6" and address.get("scope") == "global"
            ),
        )
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise BadValue("ip", "not what `ip -j address show` prints") from error


def find_peer(device: WgDevice | None, key: WgKey | None) -> WgPeerState | None:
    return next((peer for peer in device.peers if peer.key == key), None) if device else None


def plan_peers(wanted: Iterable[WgPeer], current: Iterable[WgPeerState]) -> tuple[Change, ...]:
    """The changes that lead to the wanted peers, which all differ in key and address.

    Removals come first, so that no step takes an address from another peer. A peer that is right is
    left alone and keeps its session. A known endpoint is kept: WireGuard follows a peer that moves.
    """
    peers = tuple(wanted)
    owners = {_allowed(peer): peer.key for peer in peers}
    present = {peer.key: peer for peer in current}
    keys = frozenset(owners.values())
    removed = {
        key
        for key, peer in present.items()
        if key not in keys or any(owners.get(address, key) != key for address in peer.allowed)
    }
    changes: list[Change] = [key for key in present if key in removed]
    for peer in peers:
        state = present.get(peer.key)
        if state is None:
            changes.append(peer)
        elif peer.key in removed:  # only because another peer gets its address
            changes.append(replace(peer, endpoint=state.endpoint or peer.endpoint))
        elif not _matches(peer, state):
            changes.append(replace(peer, endpoint=None) if state.endpoint else peer)
    return tuple(changes)


def _matches(peer: WgPeer, state: WgPeerState) -> bool:
    return (
        state.allowed == (_allowed(peer),)
        and state.keepalive_seconds == peer.keepalive_seconds
        and state.has_preshared == (peer.preshared is not None)
        and (state.endpoint is not None or peer.endpoint is None)
    )


def _allowed(peer: WgPeer) -> str:
    return f"{peer.allowed.compressed}/128"


def _parse_peer(fields: list[str]) -> WgPeerState:
    public, preshared, endpoint, allowed, handshake, received, _sent, keepalive = fields
    known = endpoint != _NONE and "%" not in endpoint  # link-local means nothing to anybody else
    return WgPeerState(
        key=parse_wg_key(public),
        endpoint=Endpoint.parse(endpoint) if known else None,
        allowed=() if allowed == _NONE else tuple(allowed.split(",")),
        latest_handshake=datetime.fromtimestamp(int(handshake), UTC) if int(handshake) else None,
        received_bytes=int(received),
        keepalive_seconds=0 if keepalive == "off" else int(keepalive),
        has_preshared=preshared != _NONE,
    )
