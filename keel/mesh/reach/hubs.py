"""Finds the paths that look direct, but pass through the hub of another WireGuard network.

After `keel mesh adopt`, two spokes reach each other inside wg0. The hub forwards their packets, so
the pair depends on the hub as it would on a relay. Such a path is reported as relayed.
"""

from collections.abc import Mapping
from ipaddress import ip_network

from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import relay_addresses
from keel.mesh.reach.messages import MemberPath, PathKind
from keel.ports import Host, WgPeerState
from keel.values.types import SigningKey

Paths = Mapping[SigningKey, MemberPath]


def with_hubs(host: Host, node: Node, interface: str, paths: Paths) -> Paths:
    """Return the paths, with the hub as the relay of each path that a hub forwards."""
    if len(paths) < 2:
        return paths  # No third member exists that could be the hub.
    sources = {key: path.endpoint.host for key, path in paths.items() if path.endpoint}
    outer_peers = host.wireguard.outer_peers(interface, sources.values())
    carriers = {key: outer_peers[at] for key, at in sources.items() if at in outer_peers}
    forwarded = {}
    for key, carrier in carriers.items():
        carried = [other for other, peer in carriers.items() if peer == carrier]
        hubs = _members_at(node, paths, carrier) or [_oldest(node, carried)]
        if _has_several_hosts(carrier) and key not in hubs:
            forwarded[key] = MemberPath(member=key, kind=PathKind.RELAYED, relay=hubs[0])
    return {**paths, **forwarded}


def _has_several_hosts(peer: WgPeerState) -> bool:
    """A peer with one address of each IP version forwards nothing."""
    networks = [ip_network(text) for text in peer.allowed]
    versions = {network.version for network in networks}
    return sum(network.num_addresses for network in networks) > len(versions)


def _members_at(node: Node, paths: Paths, peer: WgPeerState) -> list[SigningKey]:
    """Return the members that are known at the address to which the other tunnel sends."""
    return [
        member.key
        for member in store.others(node)
        if any(
            peer.endpoint and known and known.host == peer.endpoint.host
            for known in (paths[member.key].endpoint, *member.endpoints)
        )
    ]


def _oldest(node: Node, keys: list[SigningKey]) -> SigningKey:
    """A hub behind NAT may publish no public address. The hub has usually invited the spokes."""
    return min(keys, key=relay_addresses.numbers(node.roster).__getitem__)
