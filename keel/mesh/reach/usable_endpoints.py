"""Selects the endpoints to which WireGuard may send a member's packets. Pure."""

from collections.abc import Iterable

from keel.mesh.membership.members import Member
from keel.mesh.node.snapshot import Node
from keel.values.types import Endpoint


def published_endpoints(node: Node, member: Member) -> tuple[Endpoint, ...]:
    """Return the usable endpoints in a member's self record."""
    return usable(node, member.endpoints)


def is_usable(node: Node, endpoint: Endpoint) -> bool:
    """Whether the endpoint may be a member's direct endpoint (keel.mesh.reach.endpoints)."""
    return not endpoint.is_special() and endpoint.host not in node.prefix


def usable(node: Node, endpoints: Iterable[Endpoint | None]) -> tuple[Endpoint, ...]:
    return tuple(dict.fromkeys(each for each in endpoints if each and is_usable(node, each)))
