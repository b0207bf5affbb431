"""Chooses a peer's endpoint: the first one to set, and the next one to try while it is silent."""

from collections.abc import Sequence

from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node
from keel.ports import WgPeerState
from keel.types import Endpoint


def endpoints_of(node: Node, member: Member) -> tuple[Endpoint, ...]:
    """A member's usable endpoints. The first is set; the sync tries the rest if it is silent."""
    routable = (endpoint for endpoint in member.endpoints if not endpoint.is_special())
    return tuple(endpoint for endpoint in routable if endpoint.host not in node.prefix)


def next_endpoint(
    endpoints: Sequence[Endpoint], state: WgPeerState, *, heard_at: Endpoint | None = None
) -> Endpoint | None:
    """Cycle through a silent member's endpoints and the source of its last packet: two peers that
    each have a wrong endpoint never find each other. None when there is no other to try."""
    known = [*endpoints, *([] if heard_at is None or heard_at in endpoints else [heard_at])]
    if not known or known == [state.endpoint]:
        return None
    if state.endpoint not in known:
        return known[0]
    return known[(known.index(state.endpoint) + 1) % len(known)]
