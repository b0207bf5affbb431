"""Sends pings and new records to many members at once."""

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime

from msgspec import Struct

from keel.mesh.channel import exchange, rpc
from keel.mesh.channel.exchange import HELLO, Hello, HelloAnswer, RosterAnswer
from keel.mesh.channel.messages import Answered
from keel.mesh.membership import roster
from keel.mesh.membership.members import Member, short_list
from keel.mesh.node import self_record
from keel.mesh.node.store import Node
from keel.ports import Host, Meanwhile
from keel.results.errors import KeelError, PeerError

PUSH_SECONDS = 15.0  # A slower member gets the records from the next sync.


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
    own = self_record.newest(node) if with_self else None
    hellos = {}
    for member in members:
        # A self record is larger than a packet, and the receiver already has its own record.
        padding = self_record.newest_of(node, member.key) if full else None
        hellos[member] = Hello(digest=exchange.NO_CONFIRMATION, record=own or padding)
    return rpc.call_all(
        host, node, hellos, HELLO, HelloAnswer, timeout_seconds=timeout_seconds, meanwhile=meanwhile
    )


class SecondPing(Struct, frozen=True, kw_only=True):
    """`answers` has each member's last result. `small_only` has the answers to a small ping, of the
    members that still do not respond to a full-size ping."""

    answers: Mapping[Member, Answered[HelloAnswer] | KeelError]
    small_only: Mapping[Member, Answered[HelloAnswer]]


def ping_again(host: Host, node: Node, silent: Collection[Member]) -> SecondPing:
    """Send a small ping to the `silent` members, and a full-size ping to those that respond.

    The link may just have recovered, or the member may be slow. So these pings get the time of an
    ordinary request. On a path that drops their packets, the channel gives up earlier.
    """
    seconds = rpc.TIMEOUT_SECONDS
    replies = ping(host, node, silent, timeout_seconds=seconds) if silent else {}
    small = {member: answer for member, answer in replies.items() if isinstance(answer, Answered)}
    again = ping(host, node, small, full=True, timeout_seconds=seconds) if small else {}
    recovered = answered(again)
    return SecondPing(
        answers={**replies, **again},
        small_only={member: answer for member, answer in small.items() if member not in recovered},
    )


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
