"""Invites the members that the loss of their relay has cut off, on the relay's successor.

Such a member cannot learn of the successor from any other member, and its WireGuard ignores keys
that it does not know. A join with a token gives it both the successor's endpoint and the roster.

Invariants:
* Such an invite admits only the member that it was created for.
* A member has at most one such open invite. So the same join prints the same tokens again.
"""

from collections.abc import Mapping
from datetime import datetime

from msgspec import Struct

from keel.mesh.etcd.cluster import member_removal
from keel.mesh.etcdstate.state import State
from keel.mesh.invite import files, invite_state
from keel.mesh.invite.fallback import public, reachable
from keel.mesh.invite.invite_state import InviteState
from keel.mesh.lifecycle import inviter
from keel.mesh.lifecycle.joiner import Joined
from keel.mesh.membership import succession
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import reach_exchange
from keel.mesh.reach.current_paths import paths_of_peers
from keel.mesh.reach.messages import MemberPath, PathKind
from keel.ports import Host
from keel.spec.model import Spec
from keel.values.types import Endpoint, SigningKey


class _CutOff(Struct, frozen=True):
    members: tuple[Member, ...] = ()
    seen_at: Endpoint | None = None
    """Behind a provider's 1:1 NAT, only the inviter knows the public address of this node."""


def awaits_replacement(host: Host, spec: Spec, joined: Joined) -> bool:
    """Whether this node is, or has reconnected to, a successor that `replace` is waiting for."""
    node = joined.node
    successor = joined.inviter if joined.was_member else node.me
    if successor is None:
        return False
    line = succession.of(node.view, successor.key)
    if line.namesakes:
        return True
    # A stolen relay is removed before its successor joins.
    if joined.was_member:
        addresses = set(map(node.roster.founding.address_of, line.predecessors))
        return not addresses.isdisjoint(member_removal.recorded(State(host, node)))
    return bool(_find_cut_off(host, spec, joined).members)


def invite_cut_off(
    host: Host, spec: Spec, joined: Joined, etcd: inviter.TokenEtcdInfo
) -> Mapping[Member, InviteState]:
    """Return an invite for each member that is waiting for this node as its new relay."""
    invites = _open_invites(host, host.clock.now())
    cut_off = _find_cut_off(host, spec, joined)
    for key in (member.key for member in cut_off.members if member.key not in invites):
        made = inviter.make_invite(host, spec, etcd, member=key, seen_at=cut_off.seen_at)
        invites[key] = made.state
    return {one: invites[one.key] for one in store.others(joined.node) if one.key in invites}


def _find_cut_off(host: Host, spec: Spec, joined: Joined) -> _CutOff:
    """On a successor, find the members to which neither the inviter nor this node has a path."""
    node, me = joined.node, joined.node.me
    line = succession.of(node.view, node.key)
    if me is None or not (line.namesakes or line.predecessors):
        return _CutOff()
    answer = reach_exchange.ask(host, node, (joined.inviter,)).get(joined.inviter)
    reported = answer.paths if answer else ()
    own = paths_of_peers(host, node, host.wireguard.peers(spec.network.wireguard.interface))
    reached = {path.member for path in (*reported, *own.values()) if _works(node, path)}
    reached.add(joined.inviter.key)
    seen_at = next((path.endpoint for path in reported if path.member == node.key), None)
    others = [member for member in store.others(node) if member not in line.namesakes]
    is_public = public((*me.endpoints, *filter(None, (seen_at,))))
    relays = reachable(node.view.members)
    has_other_relay = any(member in relays for member in others if member.key in reached)
    if not line.namesakes and (has_other_relay or not is_public):
        return _CutOff()  # This is an ordinary replacement, and the silent members are offline.
    return _CutOff(tuple(member for member in others if member.key not in reached), seen_at)


def _works(node: Node, path: MemberPath) -> bool:
    """A path through a removed relay is still reported for some seconds."""
    return path.kind is not PathKind.NONE and path.relay not in node.view.removed


def _open_invites(host: Host, now: datetime) -> dict[SigningKey, InviteState]:
    return {
        invite.member: invite
        for invite in files.load_invites(host)
        if invite.member is not None and invite_state.open_at(invite, now)
    }
