"""Encodes and verifies the request of a joining node, and the inviter's answer.

request: magic line, invite ID (16 bytes), nonce (16), MAC (32), DSSE envelope
answer:  magic line, MAC (32), DSSE envelope

Invariants:
* Each MAC proves that the sender has the invite's secret. Requests and answers use different keys,
  so neither can pass for the other.
* The answer's MAC and its signed body both cover the exact request.
* The joining node signs the request with the key that is to be admitted. The inviter signs the
  answer with the key that the token names.
* Only a refusal with a valid MAC and signature is reported as the inviter's refusal.
"""

import hashlib
import hmac
import struct
from datetime import datetime

from msgspec import Struct, field

from keel.mesh.channel.messages import message_hash
from keel.mesh.channel.refusals import Refusal, parse_plain
from keel.mesh.invite.token import EtcdHint, InviteKeys
from keel.mesh.membership import dsse
from keel.mesh.membership.key_pairs import SigningPair
from keel.results.errors import BadSignature, BadValue, PeerError
from keel.values.types import (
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

MAX_REQUEST_BYTES = 64 << 10  # the largest field, the enrolment, is smaller than 4 KiB
MAX_ANSWER_BYTES = 1 << 20  # enough for the roster of 200 members
MAX_ENDPOINTS = 8
PROTOCOL = 1
REQUEST_KIND = "join-request"
ANSWER_KIND = "join-answer"

_REQUEST_MAGIC = b"keel/1 join-request\n"
_REQUEST_HEAD = struct.Struct(f"{len(_REQUEST_MAGIC)}s16s16s32s")
_ANSWER_MAGIC = b"keel/1 join-answer\n"


class JoinRequest(Struct, frozen=True, kw_only=True):
    """`enrolment` requests an etcd certificate, if the node can run etcd. It is opaque here."""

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
            raise ValueError(f"a node may have at most {MAX_ENDPOINTS} endpoints")


class EtcdPart(Struct, frozen=True, kw_only=True):
    """The part of the answer that concerns etcd. The join never reads it or fails over it."""

    state: EtcdHint = EtcdHint.NONE
    holder: SigningKey | None = None
    grant: bytes | None = None
    cluster_record: bytes | None = None
    note: str | None = None


class Admitted(Struct, frozen=True, kw_only=True):
    """The signed records that make the new node a member.

    `roster` has the inviter's own chain of admissions, and as many other records as fit.
    """

    admission: bytes
    genesis: bytes
    roster: tuple[bytes, ...]
    etcd: EtcdPart = field(default_factory=EtcdPart)


class JoinAnswer(Struct, frozen=True, kw_only=True):
    """An answer has either `admitted` or `refusal`. `time` is the inviter's clock."""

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
    """Return the request's frame, or None if the sender does not have the invite's secret."""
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
    """Return the admission. Raise the inviter's refusal, or PeerError for an invalid answer."""
    body = raw[len(_ANSWER_MAGIC) + 32 :]
    if not raw.startswith(_ANSWER_MAGIC) or not body or len(raw) > MAX_ANSWER_BYTES:
        plain = parse_plain(raw)
        if plain is None:
            raise _bad("unproven", "the answer is not in the format of a join answer")
        raise _bad("unproven", f"the answer is an unsigned error: {plain.summary}")
    if not hmac.compare_digest(frame_answer(body, keys, request), raw):
        raise _bad("answer-mac", "the answer does not belong to this invite and request")
    try:
        envelope = dsse.decode(body, max_bytes=MAX_ANSWER_BYTES)
        answer = dsse.open_answer(JoinAnswer, envelope, ANSWER_KIND, inviter)
    except BadSignature as error:
        raise _bad("answer-signature", "the answer is not signed by the inviter") from error
    except BadValue as error:
        raise _bad("answer-form", f"the answer is malformed: {error.summary()}") from error
    # Anyone who has the token can put a new MAC on an answer that was signed for another request.
    if (answer.invite, answer.request) != (keys.invite, message_hash(request)):
        raise _bad("answer-other", "the answer belongs to another request or invite")
    if answer.refusal is not None:
        raise answer.refusal.as_error()
    if answer.admitted is None:
        raise _bad("answer-form", "the answer contains neither an admission nor a refusal")
    return answer.admitted


def _mac(key: Secret, *fields: bytes) -> bytes:
    message = b"".join(len(item).to_bytes(8, "big") + item for item in fields)
    return hmac.digest(key.reveal(), message, "sha256")


def _bad(reason: str, text: str) -> PeerError:
    remedy = "run the same `keel mesh join` command again. If the error persists, use a new invite"
    return PeerError("the inviter", reason, text, remedy=remedy)
