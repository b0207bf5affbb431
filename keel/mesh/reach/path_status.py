"""Collects the paths between the members, for the status and for `leave`. Read-only."""

from collections.abc import Collection, Mapping

from keel.mesh.channel import rpc
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import REACH
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import address_book, sites
from keel.mesh.reach.current_paths import current_paths
from keel.mesh.reach.messages import AskReach, ReachAnswer
from keel.mesh.reach.tolerance import Topology
from keel.ports import Host, Meanwhile, WgDevice
from keel.values.types import SigningKey


def ask(
    host: Host,
    node: Node,
    members: Collection[Member],
    *,
    timeout_seconds: float = rpc.PING_SECONDS,
    meanwhile: Meanwhile | None = None,
) -> Mapping[Member, ReachAnswer]:
    """Ask the members for their paths. In a mesh of two, this node knows the only path."""
    is_needed = len(store.others(node)) > 1
    asked = {member: AskReach() for member in members if is_needed}
    replies = rpc.call_all(
        host, node, asked, REACH, ReachAnswer, timeout_seconds=timeout_seconds, meanwhile=meanwhile
    )
    return rpc.bodies(replies)


def find_sites(
    host: Host, node: Node, paths: Topology, silent: Collection[SigningKey]
) -> tuple[sites.Site, ...]:
    """A silent member stays at the site from which this node, or another member, last heard it."""
    book = address_book.load(host) if silent else address_book.AddressBook()
    last_heard = {}
    for key in silent:
        known = book.of(key)
        if source := known.heard_at or next(iter(known.seen.values()), None):
            last_heard[key] = source
    return sites.group(node.view.members, sites.public_addresses(paths, last_heard))


def topology(
    host: Host,
    node: Node,
    device: WgDevice | None,
    answers: Mapping[Member, ReachAnswer],
    down: Collection[SigningKey],
) -> Topology:
    """Combine this node's paths with the answers. This node has no path to the members `down`."""
    reports = {
        member.key: {path.member: path for path in answer.paths}
        for member, answer in answers.items()
    }
    own = current_paths(host, node, device)
    reports[node.key] = {key: path for key, path in own.items() if key not in down}
    current = frozenset(m.key for m in node.view.members if m.self_record)
    unable = {member.key for member, answer in answers.items() if not answer.can_relay}
    if host.files.exists(host.paths.cannot_relay):
        unable.add(node.key)
    return Topology(reports=reports, can_relay=current - unable)
