"""What a join sends, and what the inviter answers.

request: magic line, invite ID (16 bytes), nonce (16), MAC (32), DSSE envelope
answer:  magic line, MAC (32), DSSE envelope

The MACs prove the invite's secret, with a key for each direction; the answer's covers the request
too. The joiner signs the request with the key that is to be admitted. The inviter signs the answer
with the key that the token names.
"""

import hashlib
import hmac
import struct
from datetime import datetime

from msgspec import Struct, field

from keel.errors import BadSignature, BadValue, PeerError
from keel.mesh.channel.messages import message_hash
from keel.mesh.channel.refusals import Refusal, parse_plain
from keel.mesh.invite.token import EtcdHint, InviteKeys
from keel.mesh.membership import dsse
from keel.mesh.membership.key_pairs import SigningPair
from keel.types import (
    Capability,
    Endpoint,
    InviteId,
    MeshId,
    NodeName,
    Nonce,
    Secret,
    SigningKey,
    WgKey,
)

MAX_REQUEST_BYTES = 64 << 10  # an enrolment is below 4 KiB
MAX_ANSWER_BYTES = 1 << 20  # a roster of 200 members fits
MAX_ENDPOINTS = 8
PROTOCOL = 1
REQUEST_KIND = "join-request"
ANSWER_KIND = "join-answer"

_REQUEST_MAGIC = b"keel/1 join-request\n"
_REQUEST_HEAD = struct.Struct(f"{len(_REQUEST_MAGIC)}s16s16s32s")
_ANSWER_MAGIC = b"keel/1 join-answer\n"


class JoinRequest(Struct, frozen=True, kw_only=True):
    """`enrolment` asks for etcd's certificates, if the joiner can run etcd. It is opaque here."""

    mesh: MeshId
    invite: InviteId
    nonce: Nonce
    ed25519: SigningKey
    wireguard: WgKey
    name: NodeName
    capability: Capability
    time: datetime
    version: int = PROTOCOL
    endpoints: tuple[Endpoint, ...] = ()
    enrolment: bytes | None = None

    def __post_init__(self) -> None:
        if len(self.endpoints) > MAX_ENDPOINTS:
            raise ValueError(f"a node has at most {MAX_ENDPOINTS} endpoints")


class EtcdPart(Struct, frozen=True, kw_only=True):
    """The answer's etcd part. Its envelopes are opaque here; no join fails because of them."""

    state: EtcdHint = EtcdHint.NONE
    holder: SigningKey | None = None
    grant: bytes | None = None
    cluster_record: bytes | None = None
    note: str | None = None


class Admitted(Struct, frozen=True, kw_only=True):
    """The signed records that make the joiner a member. `roster` has the inviter's own chain of
    admissions, and as much of the rest as fits."""

    admission: bytes
    genesis: bytes
    roster: tuple[bytes, ...]
    etcd: EtcdPart = field(default_factory=EtcdPart)


class JoinAnswer(Struct, frozen=True, kw_only=True):
    """`admitted` or `refusal`. `time` is the inviter's clock."""

    mesh: MeshId
    invite: InviteId
    request: str
    time: datetime
    admitted: Admitted | None = None
    refusal: Refusal | None = None


class RequestFrame(Struct, frozen=True, kw_only=True):
    """A request with a valid MAC under `keys`. Its envelope is not verified yet."""

    keys: InviteKeys
    nonce: Nonce
    envelope: bytes


def seal_request(request: JoinRequest, keys: InviteKeys, pair: SigningPair) -> bytes:
    envelope = dsse.encode(dsse.seal(REQUEST_KIND, request, pair))
    return frame_request(envelope, keys, request.nonce)


def frame_request(envelope: bytes, keys: InviteKeys, nonce: Nonce) -> bytes:
    ids = bytes.fromhex(keys.invite), bytes.fromhex(nonce)
    mac = _mac(keys.request, b"request", *ids, envelope)
    return _REQUEST_HEAD.pack(_REQUEST_MAGIC, *ids, mac) + envelope


def open_request(raw: bytes, keys: InviteKeys) -> RequestFrame | None:
    """None unless the sender has the invite's secret."""
    if not _REQUEST_HEAD.size < len(raw) <= MAX_REQUEST_BYTES:
        return None
    _, _, nonce, _ = _REQUEST_HEAD.unpack_from(raw)
    frame = RequestFrame(keys=keys, nonce=Nonce(nonce.hex()), envelope=raw[_REQUEST_HEAD.size :])
    expected = frame_request(frame.envelope, keys, frame.nonce)
    return frame if hmac.compare_digest(expected, raw) else None


def seal_answer(
    result: Admitted | Refusal,
    request: bytes,
    keys: InviteKeys,
    pair: SigningPair,
    *,
    mesh: MeshId,
    now: datetime,
) -> bytes:
    answer = JoinAnswer(
        mesh=mesh,
        invite=keys.invite,
        request=message_hash(request),
        time=now,
        admitted=result if isinstance(result, Admitted) else None,
        refusal=result if isinstance(result, Refusal) else None,
    )
    return frame_answer(dsse.encode(dsse.seal(ANSWER_KIND, answer, pair)), keys, request)


def frame_answer(envelope: bytes, keys: InviteKeys, request: bytes) -> bytes:
    _, invite, nonce, _ = _REQUEST_HEAD.unpack_from(request)
    mac = _mac(keys.answer, b"answer", invite, nonce, hashlib.sha256(request).digest(), envelope)
    return _ANSWER_MAGIC + mac + envelope


def open_answer(raw: bytes, keys: InviteKeys, *, inviter: SigningKey, request: bytes) -> Admitted:
    """Raises Refused with the inviter's reason, or PeerError if the answer proves nothing."""
    body = raw[len(_ANSWER_MAGIC) + 32 :]
    if not raw.startswith(_ANSWER_MAGIC) or not body or len(raw) > MAX_ANSWER_BYTES:
        plain = parse_plain(raw)
        text = f"it said only: {plain.summary}" if plain else "its answer is not a join answer"
        raise _bad("unproven", text)
    if not hmac.compare_digest(frame_answer(body, keys, request), raw):
        raise _bad("answer-mac", "the answer does not belong to this invite and request")
    try:
        envelope = dsse.decode(body, max_bytes=MAX_ANSWER_BYTES)
        answer = dsse.open_as(JoinAnswer, envelope, ANSWER_KIND, inviter)
    except BadSignature as error:
        raise _bad("answer-signature", "the answer is not signed by the inviter") from error
    except BadValue as error:
        raise _bad("answer-form", f"the answer makes no sense: {error.summary()}") from error
    # Whoever has the token can put a new MAC around an answer that was signed for another.
    if (answer.invite, answer.request) != (keys.invite, message_hash(request)):
        raise _bad("answer-other", "the answer belongs to another request or invite")
    if answer.refusal is not None:
        raise answer.refusal.as_error()
    if answer.admitted is None:
        raise _bad("answer-form", "the answer neither admits nor refuses")
    return answer.admitted


def _mac(key: Secret, *fields: bytes) -> bytes:
    message = b"".join(len(item).to_bytes(8, "big") + item for item in fields)
    return hmac.digest(key.reveal(), message, "sha256")


def _bad(reason: str, text: str) -> PeerError:
    remedy = "run the same `keel mesh join` again; if it stays, make a new invite"
    return PeerError("the inviter", reason, text, remedy=remedy)
