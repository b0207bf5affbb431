"""Sends pings and new records to many members at once."""

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime

from keel.errors import KeelError, PeerError
from keel.mesh.channel import exchange, rpc
from keel.mesh.channel.exchange import HELLO, Hello, HelloAnswer, RosterAnswer
from keel.mesh.channel.messages import Answered
from keel.mesh.membership import roster
from keel.mesh.membership.members import Member, short_list
from keel.mesh.node import self_record
from keel.mesh.node.store import Node
from keel.ports import Host, Meanwhile

PUSH_SECONDS = 15.0  # A slower member gets the records from the next sync.
SMALL_PING_SECONDS = 5.0


def ping(
    host: Host,
    node: Node,
    members: Iterable[Member],
    *,
    full: bool = False,
    with_self: bool = False,
    timeout_seconds: float = rpc.PING_SECONDS,
    meanwhile: Meanwhile | None = None,
) -> Mapping[Member, Answered[HelloAnswer] | KeelError]:
    """Ask each member for a signed answer.

    `full` pads the ping to full-size packets. `with_self` sends this node's self record, which has
    the same effect and may announce a new endpoint.
    """
    digest = roster.digest(node.roster)
    own = self_record.newest(node) if with_self else None
    hellos = {}
    for member in members:
        # A self record is larger than a packet, and the receiver already has its own record.
        padding = self_record.newest_of(node, member.key) if full else None
        hellos[member] = Hello(digest=digest, record=own or padding)
    return rpc.call_all(
        host, node, hellos, HELLO, HelloAnswer, timeout_seconds=timeout_seconds, meanwhile=meanwhile
    )


def small_only(
    host: Host, node: Node, silent: Collection[Member]
) -> Mapping[Member, Answered[HelloAnswer]]:
    """Return the `silent` members that respond to a small ping, but not to a full-size ping.

    The full-size ping is tried once more, because the link may just have recovered.
    """
    replies = ping(host, node, silent, timeout_seconds=SMALL_PING_SECONDS) if silent else {}
    small = {member: answer for member, answer in replies.items() if isinstance(answer, Answered)}
    again = ping(host, node, small, full=True, timeout_seconds=SMALL_PING_SECONDS) if small else {}
    recovered = answered(again)
    return {member: answer for member, answer in small.items() if member not in recovered}


def answered(answers: Mapping[Member, object]) -> tuple[Member, ...]:
    """Return the members that sent a signed answer or a signed refusal."""
    return tuple(member for member, answer in answers.items() if time_answered(answer) is not None)


def time_answered(answer: object) -> datetime | None:
    """Return the time on the member's clock, or None if there is no signed reply.

    A signed refusal counts too, because a node with a wrong clock gets only refusals.
    """
    if isinstance(answer, PeerError):
        return answer.signed_at
    return answer.time if isinstance(answer, Answered) else None


def push_records(
    host: Host,
    node: Node,
    members: Collection[Member],
    records: tuple[bytes, ...],
    *,
    timeout_seconds: float = PUSH_SECONDS,
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Send records. Return the names of the members that were reached, and of the rest."""
    names = sorted(member.display for member in members)
    if names:
        host.console.waiting(f"Notifying {short_list(members)}")
    ask = exchange.RosterRequest(digest=roster.digest(node.roster), records=records)
    replies = rpc.poll(
        host, node, members, ask, exchange.ROSTER, RosterAnswer, timeout_seconds=timeout_seconds
    )
    reached = tuple(sorted(member.display for member in replies))
    return reached, tuple(name for name in names if name not in reached)
