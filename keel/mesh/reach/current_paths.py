"""Reports this node's current path to each other member."""

from collections.abc import Collection, Iterable, Mapping

from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import hubs, relay_addresses
from keel.mesh.reach.messages import MemberPath, PathKind
from keel.ports import Host, WgDevice, WgPeerState
from keel.values.record_types import StateRecord
from keel.values.types import Endpoint, SigningKey, WgKey


class Findings(StateRecord, frozen=True, kw_only=True):
    """/run/keel/paths.json, which the path finder writes whenever a value changes.

    WireGuard shows the endpoint that is being tried, which need not be a path. `silent` has the
    number of received bytes of each peer from which nothing arrives. `relayed` has the endpoint of
    each peer that is heard through a relay. `one_way` has the peers whose packets arrive, but with
    which no handshake completes. The keys are WireGuard keys.
    """

    silent: Mapping[str, int] = {}
    relayed: Mapping[str, Endpoint] = {}
    one_way: tuple[str, ...] = ()

    def has_no_path(self, peer: WgPeerState) -> bool:
        return peer.key in self.one_way or self.silent.get(peer.key) == peer.received_bytes


def load_findings(host: Host) -> Findings:
    return store.load_optional(host, Findings, host.paths.path_findings) or Findings()


def current_paths(
    host: Host, node: Node, device: WgDevice | None, *, responded: Collection[SigningKey] = ()
) -> Mapping[SigningKey, MemberPath]:
    """Return the path to each member, except this node and the members that it blocks.

    A member that has just `responded` has a path, whatever the path finder wrote last.
    """
    paths = paths_of_peers(host, node, device.peers if device else (), responded=responded)
    return hubs.with_hubs(host, node, device.name, paths) if device else paths


def paths_of_peers(
    host: Host, node: Node, peers: Iterable[WgPeerState], *, responded: Collection[SigningKey] = ()
) -> Mapping[SigningKey, MemberPath]:
    """Return the paths as keel's own interface shows them. A path through a hub is direct here."""
    findings = load_findings(host)
    heard = {member.wireguard for member in node.view.members if member.key in responded}
    sources: dict[WgKey | None, Endpoint | None] = {
        peer.key: findings.relayed.get(peer.key, peer.endpoint)
        for peer in peers
        if peer.latest_handshake and (peer.key in heard or not findings.has_no_path(peer))
    }
    return {
        member.key: _path(node, member.key, sources.get(member.wireguard))
        for member in store.others(node)
    }


def _path(node: Node, member: SigningKey, source: Endpoint | None) -> MemberPath:
    if source and not relay_addresses.is_relayed(source):
        return MemberPath(member=member, kind=PathKind.DIRECT, endpoint=source)
    if source and (relay := relay_addresses.relay_of(node.roster, source)):
        return MemberPath(member=member, kind=PathKind.RELAYED, relay=relay)
    return MemberPath(member=member, kind=PathKind.NONE)
