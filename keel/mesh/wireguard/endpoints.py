"""Chooses a peer's endpoint: the first one to set, and the next one while the peer is silent."""

from collections.abc import Sequence

from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node
from keel.ports import WgPeerState
from keel.types import Endpoint


def endpoints_of(node: Node, member: Member) -> tuple[Endpoint, ...]:
    """Return a member's usable endpoints.

    The first endpoint is set. The sync tries the other endpoints while the member is silent. An
    endpoint inside the mesh is left out, because the tunnel would run through itself.
    """
    routable = (endpoint for endpoint in member.endpoints if not endpoint.is_special())
    return tuple(endpoint for endpoint in routable if endpoint.host not in node.prefix)


def next_endpoint(
    endpoints: Sequence[Endpoint], state: WgPeerState, *, heard_at: Endpoint | None = None
) -> Endpoint | None:
    """Return the next endpoint to try for a silent member, or None if there is no other.

    The cycle includes `heard_at`, the source of the member's last packet. Without that, two peers
    that each have a wrong endpoint might never find each other.
    """
    known = [*endpoints, *([] if heard_at is None or heard_at in endpoints else [heard_at])]
    if not known or known == [state.endpoint]:
        return None
    if state.endpoint not in known:
        return known[0]
    return known[(known.index(state.endpoint) + 1) % len(known)]
