"""A signed message between members, and the signed reply that is bound to it.

No nonce is remembered. WireGuard refuses replayed packets, and only the sender's key can use its
source address: whoever could repeat a message could as well sign a new one.
"""

import hashlib
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Generic, TypeVar

from msgspec import Struct

from keel import codec
from keel.errors import BadSignature, BadValue, PeerError, Refused
from keel.mesh.channel.exchange import ROSTER
from keel.mesh.channel.refusals import Refusal, parse_plain
from keel.mesh.membership import dsse
from keel.mesh.membership.key_pairs import SigningPair
from keel.types import MeshId, Nonce, SigningKey

T = TypeVar("T")

MAX_MESSAGE_BYTES = 256 << 10
MAX_REPLY_BYTES = 1 << 20
MAX_CLOCK_SKEW = timedelta(seconds=300)
MESSAGE_KIND = "message"
REPLY_KIND = "reply"


class Message(Struct, frozen=True, kw_only=True):
    mesh: MeshId
    sender: SigningKey
    receiver: SigningKey
    kind: str
    time: datetime
    nonce: Nonce
    body: Mapping[str, object]


class Reply(Struct, frozen=True, kw_only=True):
    """`body` or `refusal`; `request` is SHA-256 of the message's exact bytes."""

    mesh: MeshId
    sender: SigningKey
    receiver: SigningKey
    kind: str
    time: datetime
    request: str
    body: Mapping[str, object] | None = None
    refusal: Refusal | None = None


class Answered(Struct, Generic[T], frozen=True, kw_only=True):
    """A verified answer, with the clock of the member that sent it."""

    body: T
    time: datetime


def authenticate(raw: bytes, *, mesh: MeshId, sender: SigningKey | None, me: SigningKey) -> Message:
    """`sender` is the key that the source address belongs to, if any. The message is read before
    its signature is verified, but only to refuse it for the right reason."""
    if len(raw) > MAX_MESSAGE_BYTES:
        raise _bad("channel-size", "the message is too large")
    if sender is None:
        raise _bad("channel-source", "no live member has the source address")
    try:
        envelope = dsse.decode(raw, max_bytes=MAX_MESSAGE_BYTES)
        if len(envelope.signatures) != 1:
            raise BadValue("signatures", "expected one signature")
        message = codec.loads(Message, envelope.payload, max_bytes=MAX_MESSAGE_BYTES)
    except BadValue as error:
        raise _bad("channel-form", f"not a message: {error.problem}") from error
    if message.mesh != mesh:
        raise _bad("channel-mesh", "the message is for another mesh")
    if message.sender != sender:
        raise _bad("channel-sender", "the source address is not the sender's")
    if message.receiver != me:
        raise _bad("channel-receiver", "the message is for another receiver")
    try:
        dsse.verified(envelope, MESSAGE_KIND, sender)
    except BadSignature as error:
        raise _bad("channel-signature", "the message is not signed by its sender") from error
    return message


def parse_body(message: Message, *, serves: Mapping[str, type], now: datetime) -> object:
    """The body of a fresh message. `serves`: the body's type for each kind of the request's path.
    Records prove themselves, so an exchange of rosters works with any clock."""
    if message.kind != ROSTER and abs(message.time - now) > MAX_CLOCK_SKEW:
        theirs, ours = codec.time_text(message.time), codec.time_text(now)
        raise Refused(
            "channel-stale",
            f"the message is of {theirs} and this node's clock says {ours}",
            "set the wrong clock right (`timedatectl set-ntp true`), then run this again",
        )
    body = serves.get(message.kind)
    if body is None:
        raise _bad("channel-kind", f"this path does not serve {message.kind}")
    try:
        return codec.from_json(body, message.body, path="body")
    except BadValue as error:
        raise _bad("channel-body", f"the body makes no sense at {error.path}") from error


def message_hash(raw: bytes) -> str:
    return hashlib.sha256(raw).hexdigest()


def answer(
    message: Message, raw: bytes, body: object, *, pair: SigningPair, now: datetime
) -> bytes:
    """The signed reply to a message that came as `raw`. `body` may be a Refusal."""
    reply = Reply(
        mesh=message.mesh,
        sender=message.receiver,
        receiver=message.sender,
        kind=message.kind,
        time=now,
        request=message_hash(raw),
        body=None if isinstance(body, Refusal) else codec.to_json(body),
        refusal=body if isinstance(body, Refusal) else None,
    )
    return dsse.encode(dsse.seal(REPLY_KIND, reply, pair))


def open_reply(raw: bytes, cls: type[T], *, request: bytes, member: str) -> Answered[T]:
    """Verify the reply to `request`. A refusal raises PeerError, as a bad reply does."""
    if unsigned := parse_plain(raw):
        raise PeerError(member, unsigned.code, f"{unsigned.summary} (unsigned)")
    sent = dsse.reopen(Message, request)
    try:
        envelope = dsse.decode(raw, max_bytes=MAX_REPLY_BYTES)
        reply = dsse.open_as(Reply, envelope, REPLY_KIND, sent.receiver)
    except BadSignature as error:
        raise PeerError(member, "reply-signature", "its answer is not signed by it") from error
    except BadValue as error:
        text = f"its answer is malformed: {error.problem}"
        raise PeerError(member, "reply-form", text) from error
    expected = (sent.mesh, sent.receiver, sent.sender, sent.kind, message_hash(request))
    if (reply.mesh, reply.sender, reply.receiver, reply.kind, reply.request) != expected:
        raise PeerError(member, "reply-other", "its answer belongs to another message")
    if refusal := reply.refusal:
        raise PeerError(
            member, refusal.rule, refusal.text, remedy=refusal.remedy, signed_at=reply.time
        )
    try:
        return Answered(body=codec.from_json(cls, reply.body, path="body"), time=reply.time)
    except BadValue as error:
        text = f"its answer makes no sense at {error.path}"
        raise PeerError(member, "reply-body", text) from error


def _bad(rule: str, text: str) -> Refused:
    remedy = "run `keel mesh status` on both nodes; both should run the same version of keel"
    return Refused(rule, text, remedy)
