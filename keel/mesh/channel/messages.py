"""Signs and verifies the messages between members, and their replies.

Invariants:
(M1) A message is accepted only if it names this mesh and this node, and is signed by the key that
     its source address belongs to.
(M2) A message is refused if its time differs from this node's clock by more than MAX_CLOCK_SKEW.
     An exchange of rosters is the exception, because each record has its own signature.
(M3) A reply is accepted only if the request's receiver signed it, and it has the request's hash.
     Its unknown fields are ignored, so an answer may gain a field.

No nonce is stored. WireGuard drops replayed packets, and only the sender's key can use the sender's
address. An attacker who could repeat a message could therefore also sign a new one.
"""

import hashlib
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Generic, TypeVar

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel.exchange import ROSTER
from keel.mesh.channel.refusals import Refusal, parse_plain
from keel.mesh.membership import dsse
from keel.mesh.membership.key_pairs import SigningPair
from keel.mesh.node.clock_skew import RESTART_NTP
from keel.results.errors import BadSignature, BadValue, PeerError, Refused
from keel.values.record_types import replace
from keel.values.types import MeshId, Nonce, SigningKey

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
    """A reply has either `body` or `refusal`. `request` is the SHA-256 of the message's bytes."""

    mesh: MeshId
    sender: SigningKey
    receiver: SigningKey
    kind: str
    time: datetime
    request: str
    body: Mapping[str, object] | None = None
    refusal: Refusal | None = None


class Answered(Struct, Generic[T], frozen=True, kw_only=True):
    """A verified answer, with the time on its sender's clock."""

    body: T
    time: datetime


def authenticate(raw: bytes, *, mesh: MeshId, sender: SigningKey | None, me: SigningKey) -> Message:
    """Return the message if it is authentic (M1).

    `sender` is the key that the source address belongs to, if any. The message is parsed before its
    signature is verified, but only to give the right reason for a refusal.
    """
    if len(raw) > MAX_MESSAGE_BYTES:
        raise _bad("channel-size", "the message is too large")
    if sender is None:
        raise _bad("channel-source", "the sender is unknown, removed or blocked")
    try:
        envelope = dsse.decode(raw, max_bytes=MAX_MESSAGE_BYTES)
        if len(envelope.signatures) != 1:
            raise BadValue("signatures", "expected one signature")
        message = codec.loads(Message, envelope.payload, max_bytes=MAX_MESSAGE_BYTES)
    except BadValue as error:
        raise _bad("channel-form", f"the message is malformed: {error.problem}") from error
    if message.mesh != mesh:
        raise _bad("channel-mesh", "the message is for another mesh")
    if message.sender != sender:
        raise _bad("channel-sender", "the source address does not belong to the sender")
    if message.receiver != me:
        raise _bad("channel-receiver", "the message is for another member")
    try:
        dsse.verified(envelope, MESSAGE_KIND, sender)
    except BadSignature as error:
        raise _bad("channel-signature", "the message is not signed by its sender") from error
    return message


def parse_body(message: Message, *, serves: Mapping[str, type], now: datetime) -> object:
    """Return the body of a recent message (M2).

    `serves` has the type of the body for each kind of message on the request's path.
    """
    if message.kind != ROSTER and abs(message.time - now) > MAX_CLOCK_SKEW:
        sent = codec.time_text(message.time)
        received = codec.time_text(now)
        raise Refused(
            "channel-stale",
            f"the clocks differ: the sender's shows {sent}, the receiver's shows {received}",
            f"{RESTART_NTP} on the machine whose clock is wrong, then retry",
        )
    body = serves.get(message.kind)
    if body is None:
        raise _bad("channel-kind", f"requests of the kind {message.kind} are not supported")
    try:
        return codec.from_json(body, message.body, path="body")
    except BadValue as error:
        raise _bad("channel-body", f"the message has an invalid value at {error.path}") from error


def message_hash(raw: bytes) -> str:
    return hashlib.sha256(raw).hexdigest()


def answer(
    message: Message, raw: bytes, body: object, *, pair: SigningPair, now: datetime
) -> bytes:
    """Sign the reply to a message that arrived as `raw`. `body` may be a Refusal."""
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


def without_new_fields(body: object) -> object:
    """Return the answer for 0.12.0, which refuses the fields in the class's `NEW_FIELDS`."""
    new = dict.fromkeys(getattr(body, "NEW_FIELDS", ()))
    return replace(body, **new) if new and isinstance(body, Struct) else body


def open_reply(raw: bytes, cls: type[T], *, request: bytes, member: str) -> Answered[T]:
    """Verify the reply to `request` (M3). Raises PeerError for a refusal or an invalid reply."""
    if unsigned := parse_plain(raw):
        raise PeerError(member, unsigned.code, f"{unsigned.summary} (unsigned reply)")
    sent = dsse.reopen(Message, request)
    try:
        envelope = dsse.decode(raw, max_bytes=MAX_REPLY_BYTES)
        reply = dsse.open_answer(Reply, envelope, REPLY_KIND, sent.receiver)
    except BadSignature as error:
        raise PeerError(member, "reply-signature", "the reply has an invalid signature") from error
    except BadValue as error:
        text = f"the reply is malformed: {error.problem}"
        raise PeerError(member, "reply-form", text) from error
    expected = (sent.mesh, sent.receiver, sent.sender, sent.kind, message_hash(request))
    if (reply.mesh, reply.sender, reply.receiver, reply.kind, reply.request) != expected:
        raise PeerError(member, "reply-other", "the reply belongs to another request")
    if refusal := reply.refusal:
        raise PeerError(
            member, refusal.rule, refusal.text, remedy=refusal.remedy, signed_at=reply.time
        )
    try:
        body = codec.from_json(cls, reply.body, path="body", unknown=codec.Unknown.IGNORE)
    except BadValue as error:
        text = f"the reply has an invalid value at {error.path}"
        raise PeerError(member, "reply-body", text) from error
    return Answered(body=body, time=reply.time)


def _bad(rule: str, text: str) -> Refused:
    remedy = (
        "run `keel --version` on both nodes, and upgrade keel if the versions differ. Otherwise"
        " run `keel mesh status` on both nodes, and follow the hints"
    )
    return Refused(rule, text, remedy)
