"""Makes WireGuard start a handshake at a chosen endpoint.

A new endpoint alone is not enough while a member's own handshakes arrive. Each of them resets the
endpoint to its source, and WireGuard starts no handshake within five seconds of answering one.
A new peer has no such history, and sends its handshake at once.
"""

from ipaddress import IPv4Network

from keel.mesh.membership.members import Member
from keel.ports import Host, WgPeer, WgPeerState
from keel.values.types import Endpoint


def renew(host: Host, interface: str, member: Member, peer: WgPeerState, at: Endpoint) -> None:
    """Remove the peer and add it again, which ends its session. The caller holds the lock.

    If this process is killed in between, the next sync adds the peer.
    """
    renewed = WgPeer(
        key=peer.key,
        allowed=member.address,
        ipv4_networks=tuple(IPv4Network(text) for text in peer.allowed if ":" not in text),
        endpoint=at,
        keepalive_seconds=peer.keepalive_seconds,
    )
    host.wireguard.remove_peer(interface, peer.key)
    host.wireguard.set_peer(interface, renewed)
    host.wireguard.send_ping(member.address)
