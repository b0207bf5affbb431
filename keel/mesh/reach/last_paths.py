"""Finds the silent members that may be running, because this node lost its way to them.

A relayed path needs its relay. A direct path to a member behind NAT needs a member with a public
address, too: once a router has changed its mapping, only that member can tell the two ends where to
find each other. The same holds for global IPv6 addresses behind routers that admit only replies,
once a prefix has changed. Without such a member, silence says nothing about the other end.

Invariants:
* (L1) A member's last path changes only when the member responds, or when its relay is removed as
  stolen (`note_relay`). So the path outlasts a reboot and the removal of the relay, and a member
  that joined later never counts as a way to the member.
* The last path has no time. So an idle mesh never writes it.
* (L2) A member behind NAT that has never reached the successor of a relay may still be waiting for
  the old relay. So the successor's own public address does not count as a way to that member.
* (L3) No member is unreachable because of itself. If the way to its last relay needs the member,
  the member counts as down. Otherwise the hints for the two would point at each other.
"""

from collections.abc import Collection, Mapping
from ipaddress import ip_network

from keel.mesh.invite.fallback import public, reachable
from keel.mesh.membership import succession
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import address_book
from keel.mesh.reach.address_book import AddressBook
from keel.mesh.reach.messages import MemberPath, PathKind
from keel.mesh.reach.tolerance import LastPath
from keel.ports import Host
from keel.values.record_types import replace
from keel.values.types import Endpoint, SigningKey


def unreachable(
    host: Host, node: Node, responding: Collection[SigningKey]
) -> Mapping[SigningKey, LastPath]:
    """Return the last path to each silent member, if all the members that it needs are silent too.

    `responding` has the other members that respond now. A removed member does not respond.
    """
    silent = [member for member in store.others(node) if member.key not in responding]
    if not silent:
        return {}
    book = address_book.load(host)
    lost = {}
    for member in silent:
        known = book.of(member.key)
        path = known.last_path or _direct(node, book, member, known.heard_at)
        if path.needs and not any(key in responding for key in path.needs):
            lost[member.key] = path
    return {
        key: path for key, path in lost.items() if not (path.relayed and _needs_itself(key, lost))
    }


def _needs_itself(key: SigningKey, lost: Mapping[SigningKey, LastPath]) -> bool:
    """Return whether the lost path to a member needs that member, through other members (L3)."""
    needed: set[SigningKey] = set()
    pending = list(lost[key].needs)
    while pending:
        other = pending.pop()
        if other not in needed:
            needed.add(other)
            pending += lost[other].needs if other in lost else ()
    return key in needed


def to_remember(node: Node, book: AddressBook, member: Member, path: MemberPath) -> LastPath | None:
    """Return the last path of a member that has just responded (L1)."""
    if path.relay is not None:
        return LastPath(relayed=True, needs=(path.relay,))
    if path.kind is PathKind.DIRECT:
        return _direct(node, book, member, path.endpoint)
    return book.of(member.key).last_path


def note_relay(host: Host, relay: SigningKey, members: Collection[Member]) -> None:
    """Store the paths through a relay that is being removed. The caller holds the lock.

    The paths may be newer than the last sync, and these members would then count as down.
    """
    book, path = address_book.load(host), LastPath(relayed=True, needs=(relay,))
    changed = {str(one.key): replace(book.of(one.key), last_path=path) for one in members}
    address_book.save(host, replace(book, members={**book.members, **changed}))


def _direct(node: Node, book: AddressBook, member: Member, source: Endpoint | None) -> LastPath:
    """`source` is where the member's packets came from, or None if no direct packet has arrived."""
    if source and _is_neighbor(node, member, source):
        return LastPath()
    # A pair that uses IPv4 may have no IPv6.
    versions = {4} if source and source.host.version == 4 else {4, 6}
    ways_in = {other.key for other in node.view.members if book.of(other.key).host_names} | {
        other.key
        for other in reachable(node.view.members)
        if any(endpoint.host.version in versions for endpoint in public(other.endpoints))
    }
    if member.key in ways_in:
        return LastPath()
    if node.key not in ways_in:
        return LastPath(needs=tuple(sorted(ways_in)))
    place = succession.of(node.view, node.key)
    predecessors = {*place.predecessors, *(other.key for other in place.namesakes)}
    # The member may still be waiting for the old relay (L2).
    if source is None and predecessors and member.key not in predecessors:
        return LastPath(needs=tuple(sorted((ways_in - {node.key}) | predecessors)))
    return LastPath()


def _is_neighbor(node: Node, member: Member, source: Endpoint) -> bool:
    """Whether the member's packets come from a network that it shares with this node."""
    if not public([source]):
        return any(source.host == endpoint.host for endpoint in member.endpoints)
    if source.host.version == 4 or node.me is None:
        return False
    link = ip_network((source.host, 64), strict=False)
    return any(endpoint.host in link for endpoint in node.me.endpoints)
