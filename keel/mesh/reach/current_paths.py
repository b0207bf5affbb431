"""Reports this node's current path to each other member."""

from collections.abc import Collection, Mapping

from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import relay_addresses
from keel.mesh.reach.messages import MemberPath, PathKind
from keel.ports import Host, WgDevice
from keel.record_types import StateRecord
from keel.types import Endpoint, SigningKey, WgKey


class Findings(StateRecord, frozen=True, kw_only=True):
    """/run/keel/paths.json, which the path finder writes whenever a value changes.

    `silent` has the WireGuard keys of the peers from which nothing arrives. WireGuard shows the
    endpoint that is being tried for such a peer, which is not a path.
    """

    silent: frozenset[str] = frozenset()


def load_findings(host: Host) -> Findings:
    return store.load_hint(host, Findings, host.paths.path_findings) or Findings()


def current_paths(
    host: Host, node: Node, device: WgDevice | None, *, responded: Collection[SigningKey] = ()
) -> Mapping[SigningKey, MemberPath]:
    """Return the path to each member, except this node and the members that it blocks.

    A member that has just `responded` is not silent, whatever the path finder wrote last.
    """
    heard = {member.wireguard for member in store.others(node) if member.key in responded}
    silent = load_findings(host).silent - heard
    heard_at: dict[WgKey | None, Endpoint | None] = {
        peer.key: peer.endpoint
        for peer in (device.peers if device else ())
        if peer.latest_handshake is not None and peer.key not in silent
    }
    keys = {number: key for key, number in relay_addresses.numbers(node.roster).items()}
    return {
        member.key: _path(member.key, heard_at.get(member.wireguard), keys)
        for member in store.others(node)
    }


def _path(
    member: SigningKey, endpoint: Endpoint | None, keys: Mapping[int, SigningKey]
) -> MemberPath:
    if endpoint and not relay_addresses.is_relayed(endpoint):
        return MemberPath(member=member, kind=PathKind.DIRECT, endpoint=endpoint)
    if endpoint and (relay := keys.get(relay_addresses.relay_number(endpoint))):
        return MemberPath(member=member, kind=PathKind.RELAYED, relay=relay)
    return MemberPath(member=member, kind=PathKind.NONE)
