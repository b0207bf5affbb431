"""Asks and answers the message `reach`."""

from collections.abc import Iterable

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import REACH
from keel.mesh.node.store import Node
from keel.mesh.reach import hubs
from keel.mesh.reach.current_paths import paths_of_peers
from keel.mesh.reach.messages import AskReach, ReachAnswer
from keel.ports import Host


def answer(request: Request) -> ReachAnswer:
    host = request.host
    spec = request.spec
    interface = spec.network.wireguard.interface
    paths = paths_of_peers(host, request.node, host.wireguard.peers(interface))
    paths = hubs.with_hubs(host, request.node, interface, paths)
    return ReachAnswer(
        paths=tuple(paths.values()),
        host_names=spec.network.wireguard.host_names,
        can_relay=not host.files.exists(host.paths.cannot_relay),
    )


def ask(
    host: Host, node: Node, members: Iterable[Member], *, timeout_seconds: float = rpc.PING_SECONDS
) -> dict[Member, ReachAnswer]:
    """Ask the members for their paths. The result omits the members that fail."""
    return rpc.poll(
        host, node, members, AskReach(), REACH, ReachAnswer, timeout_seconds=timeout_seconds
    )
