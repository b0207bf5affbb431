"""The client side of the channel: sends signed messages to members and verifies their replies."""

from collections.abc import Iterable, Mapping
from typing import TypeVar

from keel.formats import codec
from keel.mesh.channel import messages
from keel.mesh.channel.exchange import ETCD_PATH, HELLO, HELLO_PATH, ROSTER, ROSTER_PATH
from keel.mesh.channel.messages import Answered, Message
from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node
from keel.ports import Host, Meanwhile
from keel.results.errors import KeelError, PeerError

T = TypeVar("T")

TIMEOUT_SECONDS = 30.0  # Connecting and asking take two round trips, and a lost packet seconds.
PING_SECONDS = 10.0


def call(
    host: Host,
    node: Node,
    member: Member,
    kind: str,
    body: object,
    answer: type[T],
    *,
    timeout_seconds: float = TIMEOUT_SECONDS,
) -> Answered[T]:
    """Send a request to one member. Raises a PeerError that names the member."""
    questions = {member: body}
    reply = call_all(host, node, questions, kind, answer, timeout_seconds=timeout_seconds)[member]
    if isinstance(reply, KeelError):
        raise reply
    return reply


def call_all(
    host: Host,
    node: Node,
    questions: Mapping[Member, object],
    kind: str,
    answer: type[T],
    *,
    timeout_seconds: float = TIMEOUT_SECONDS,
    meanwhile: Meanwhile | None = None,
) -> Mapping[Member, Answered[T] | KeelError]:
    """Send each member its own request, in parallel. `meanwhile` runs during the wait."""
    requests = {
        member.address: _seal(host, node, member, kind, body) for member, body in questions.items()
    }
    path = {HELLO: HELLO_PATH, ROSTER: ROSTER_PATH}.get(kind, ETCD_PATH)
    replies = host.channel.post_all(
        requests, path, timeout_seconds=timeout_seconds, meanwhile=meanwhile
    )
    return {
        member: _open(replies[member.address], answer, requests[member.address], member)
        for member in questions
    }


def poll(
    host: Host,
    node: Node,
    members: Iterable[Member],
    question: object,
    kind: str,
    answer: type[T],
    *,
    timeout_seconds: float = TIMEOUT_SECONDS,
) -> dict[Member, T]:
    """Send all members the same request. The result omits the members that fail or refuse."""
    asked = dict.fromkeys(members, question)
    return bodies(call_all(host, node, asked, kind, answer, timeout_seconds=timeout_seconds))


def bodies(replies: Mapping[Member, Answered[T] | KeelError]) -> dict[Member, T]:
    return {member: reply.body for member, reply in replies.items() if isinstance(reply, Answered)}


def _open(
    raw: bytes | PeerError, answer: type[T], request: bytes, member: Member
) -> Answered[T] | KeelError:
    name = member.display
    if isinstance(raw, PeerError):
        # The transport knows only the address. The operator needs the name.
        return PeerError(
            name,
            raw.reason,
            raw.text,
            signed_at=raw.signed_at,
            shut=raw.shut,
            error_number=raw.error_number,
        )
    try:
        return messages.open_reply(raw, answer, request=request, member=name)
    except KeelError as error:
        return error


def _seal(host: Host, node: Node, member: Member, kind: str, body: object) -> bytes:
    message = Message(
        mesh=node.mesh,
        sender=node.key,
        receiver=member.key,
        kind=kind,
        time=host.clock.now(),
        nonce=host.nonce(),
        body=codec.to_json(body),
    )
    return node.seal(messages.MESSAGE_KIND, message)
