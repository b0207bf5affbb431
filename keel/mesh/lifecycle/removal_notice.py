"""Sends a running member its own removal. Otherwise that member would take the others for dead.

The removal is signed only after the member's peer was dropped (keel.mesh.lifecycle.remove). So
the peer returns for this notice.

Invariants:
* (T1) A stolen member gets no tunnel back. A member that was blocked earlier gets one only
  in a removal with the recovery key, because only there can the operator declare a theft.
* The peer stays for at most NOTICE_SECONDS. If this process is killed, the next sync drops it.
* The notice precedes the message to the other members, because one of them may be the relay.
* (T2) The member counts as notified only once it has all of this node's records, because a removal
  means nothing without the records that authorize it, such as that of the recovery key.
"""

from contextlib import suppress
from datetime import timedelta

from keel.mesh.channel import exchange, rpc
from keel.mesh.channel.exchange import ROSTER, RosterAnswer, RosterRequest
from keel.mesh.membership import roster
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import address_book
from keel.mesh.reach.usable_endpoints import usable
from keel.mesh.wireguard import tunnel
from keel.mesh.wireguard.wg_config import find_peer
from keel.ports import Deadline, Host, WgPeer
from keel.results.errors import KeelError
from keel.spec.model import Spec
from keel.values.types import Endpoint

NOTICE_SECONDS = 8.0  # WireGuard repeats a lost handshake after five seconds.
SESSION_LIFE = timedelta(seconds=180)


def endpoint_of(
    host: Host, spec: Spec, node: Node, member: Member, *, with_key: bool
) -> Endpoint | None:
    """Return where to send the notice, or None if the member is to get none (T1)."""
    if member.key in node.blocked:
        known = usable(node, (address_book.load(host).of(member.key).heard_at, *member.endpoints))
        return known[0] if known and with_key else None
    peer = find_peer(host.wireguard.show(spec.network.wireguard.interface), member.wireguard)
    if peer is None or peer.latest_handshake is None:
        return None
    return peer.endpoint if host.clock.now() - peer.latest_handshake < SESSION_LIFE else None


def send(host: Host, spec: Spec, node: Node, member: Member, endpoint: Endpoint) -> bool:
    """Return whether the member has received its removal. A failure does not stop the removal."""
    records = tuple(node.roster.raws[one] for one in node.view.removed.get(member.key, ()))
    if not records or member.wireguard is None:
        return False
    peer = WgPeer(
        key=member.wireguard, allowed=member.address, endpoint=endpoint, keepalive_seconds=0
    )
    try:
        host.wireguard.set_peer(spec.network.wireguard.interface, peer)
        return _deliver(host, node, member, records)
    except KeelError:
        return False
    finally:
        with suppress(KeelError), store.locked_node(host) as current:
            tunnel.update_peers(host, spec, current)


def _deliver(host: Host, node: Node, member: Member, records: tuple[bytes, ...]) -> bool:
    """Send the removal, and then the records that the member still lacks (T2)."""
    host.console.waiting(f"Notifying {member.display}")
    deadline, digest = Deadline.after(host.clock, NOTICE_SECONDS), roster.digest(node.roster)
    sent: set[bytes] = set()
    while not sent.issuperset(records) and not deadline.passed(host.clock):
        sent.update(records)
        ask, seconds = RosterRequest(digest=digest, records=records), deadline.remaining(host.clock)
        reply = rpc.call(host, node, member, ROSTER, ask, RosterAnswer, timeout_seconds=seconds)
        following = exchange.next_request(node.roster, reply.body)
        if following is None or not following.records:
            return True
        records = following.records
    return False
