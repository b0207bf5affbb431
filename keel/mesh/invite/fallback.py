"""The remedy for a join whose inviter is not reachable from the new node. Pure.

Normally the new node connects to the inviter. With `keel mesh accept`, the inviter connects to the
new node instead. That command contains no secret.
"""

import shlex
from collections.abc import Collection, Iterable, Sequence
from ipaddress import ip_network

from keel.mesh.invite.token import MAX_ENDPOINTS
from keel.mesh.membership.members import Member, join_names
from keel.values.types import Endpoint, InviteId

SHOWN_ID_CHARACTERS = 8  # enough to tell one member's invites apart

_PRIVATE_NETWORKS = tuple(
    map(ip_network, ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"))
)
"""Python's `is_private` omits the range of carrier-grade NAT, and includes those for examples."""


def public(endpoints: Iterable[Endpoint]) -> tuple[Endpoint, ...]:
    """Return the endpoints whose addresses are not in a private range."""
    return tuple(
        endpoint
        for endpoint in endpoints
        if not any(endpoint.host in network for network in _PRIVATE_NETWORKS)
    )


def accepts_connections(member: Member) -> bool:
    """Whether the member's endpoints suggest that any machine can connect to the member.

    A global IPv6 address does not, if the member has IPv4 only in a LAN. The router of that LAN
    usually admits only replies, also over IPv6.
    """
    outside = public(member.endpoints)
    ipv4 = [endpoint for endpoint in member.endpoints if endpoint.host.version == 4]
    # `is_private` omits carrier-grade NAT, whose addresses belong to a provider and not to a LAN.
    is_in_lan = not public(ipv4) and any(endpoint.host.is_private for endpoint in ipv4)
    return bool(outside) and not is_in_lan


def reachable(members: Collection[Member]) -> list[Member]:
    """Return the members to which the other members can probably connect.

    Servers behind a provider's 1:1 NAT look like machines in a LAN. A mesh needs a reachable
    member, so every global address counts if no member has a better one.
    """
    likely = list(filter(accepts_connections, members))
    return likely or [member for member in members if public(member.endpoints)]


def accept_command(invite: InviteId, own: Sequence[Endpoint], port: int) -> str:
    """Return the command with which the inviter connects to the new node's endpoints, `own`."""
    endpoints = [str(endpoint) for endpoint in (public(own) or own)[:MAX_ENDPOINTS]]
    arguments = shlex.join(endpoints or [f"ADDRESS:{port}"])
    return f"keel mesh accept {invite[:SHOWN_ID_CHARACTERS]} {arguments}"


def remedy_for_new_node(invite: InviteId, own: Sequence[Endpoint], port: int) -> str:
    """Return the text that a join prints while the inviter does not respond."""
    lines = [
        "The inviter has not responded. If it is behind NAT, run this on the inviter:",
        "",
        f"    {accept_command(invite, own, port)}",
        "",
        f"The inviter then connects to this node, so this node's UDP port {port} must be",
        "reachable.",
    ]
    if not public(own):
        lines += [
            "keel knows no public address of this node. If the node has one, for example from",
            "a cloud provider, put that address in the command. If neither machine has one,",
            "join with an invite from a member that has a public address.",
        ]
    return "\n".join((*lines, "This join keeps trying."))


def notes_for_inviter(endpoints: Sequence[Endpoint], others: Iterable[Member]) -> tuple[str, ...]:
    """Explain a token that has only private `endpoints`. `others` are the other members."""
    if public(endpoints) or not endpoints:
        return ()
    addresses = ", ".join(dict.fromkeys(str(endpoint.host) for endpoint in endpoints))
    meaning = (
        f"the token has only private addresses of this node ({addresses}). A new node in another"
        " network cannot reach these addresses"
    )
    fallback = (
        "hint: if the new node has a public address, join as usual. The join then prints a"
        " `keel mesh accept` command to run on this node"
    )
    if names := join_names(member.display for member in reachable(list(others))):
        alternative = f"an invite from a member with a public address ({names}) works for any node"
    else:
        alternative = (
            "if a public address is forwarded to this node, add that address to"
            " network.wireguard.endpoints in /etc/keel/spec.yaml, run `keel spec apply`, and create"
            " a new invite"
        )
    return meaning, fallback, f"hint: {alternative}"
