"""Signed envelopes (DSSE), whose payload type names a kind and a version.

The type is signed with the payload, so a signature is valid for one kind and version only. A key ID
is an Ed25519 key in hex, or `root:` and the fingerprint of etcd's root certificate. Signatures by
the root are only carried here: keel.mesh.etcdmsg verifies them.
"""

import hashlib
import re
from typing import TypeVar

from msgspec import Struct

from keel import codec
from keel.errors import BadSignature, BadValue
from keel.mesh.membership import key_pairs
from keel.record_types import replace
from keel.types import Fingerprint, RecordHash, SigningKey

T = TypeVar("T")

MAX_SIGNATURES = 4  # today's kinds have one or two
MAX_SIGNATURE_BYTES = 512  # RSA-4096


_TYPE = re.compile(r"application/vnd\.keel\.([a-z][a-z0-9-]{0,39})\.v([1-9][0-9]{0,2})\+json")
_KEY_ID = re.compile(r"(root:)?[0-9a-f]{64}")
_ROOT = "root:"


class Signature(Struct, frozen=True, kw_only=True):
    keyid: str
    sig: bytes


class Envelope(Struct, frozen=True, kw_only=True):
    """The field names are DSSE's. Decoding an envelope verifies no signature."""

    payload: bytes
    payloadType: str
    signatures: tuple[Signature, ...]


def payload_type(kind: str) -> str:
    return f"application/vnd.keel.{kind}.v1+json"


def message(envelope: Envelope) -> bytes:
    """The bytes that are signed: DSSE's pre-authentication encoding."""
    name, payload = envelope.payloadType.encode(), envelope.payload
    return b"DSSEv1 %d %s %d %s" % (len(name), name, len(payload), payload)


def seal(kind: str, body: object, *pairs: key_pairs.SigningPair) -> Envelope:
    envelope = Envelope(payloadType=payload_type(kind), payload=codec.dumps(body), signatures=())
    for pair in pairs:
        envelope = with_signature(envelope, pair.public, key_pairs.sign(pair, message(envelope)))
    return envelope


def with_signature(envelope: Envelope, key: str, value: bytes) -> Envelope:
    return replace(envelope, signatures=(*envelope.signatures, Signature(keyid=key, sig=value)))


def root_key_id(root: Fingerprint) -> str:
    return _ROOT + root


def encode(envelope: Envelope) -> bytes:
    return codec.dumps(envelope)


def decode(raw: bytes, *, max_bytes: int) -> Envelope:
    """Parse an envelope, or raise BadValue. Only the bytes that `encode` makes are accepted, so
    that nobody can send one record in endless spellings."""
    envelope = codec.loads(Envelope, raw, max_bytes=max_bytes)
    kind_of(envelope)
    if not 1 <= len(envelope.signatures) <= MAX_SIGNATURES:
        raise BadValue("signatures", f"expected 1 to {MAX_SIGNATURES} of them")
    for signature in envelope.signatures:
        if not _KEY_ID.fullmatch(signature.keyid):
            raise BadValue("signatures", "a key id is an Ed25519 key or root:FINGERPRINT")
        if len(signature.sig) > MAX_SIGNATURE_BYTES:
            raise BadValue("signatures", "a signature is too long")
    if len({signature.keyid for signature in envelope.signatures}) != len(envelope.signatures):
        raise BadValue("signatures", "one key signed twice")
    if encode(envelope) != raw:
        raise BadValue("", "not in the one form an envelope has")
    return envelope


def kind_of(envelope: Envelope) -> str:
    """For instance `self`, or `self.v2` for a later version."""
    match = _TYPE.fullmatch(envelope.payloadType)
    if match is None:
        raise BadValue("payloadType", "not a type of keel's")
    kind, version = match.groups()
    return kind if version == "1" else f"{kind}.v{version}"


def record_hash(envelope: Envelope) -> RecordHash:
    """The hash leaves out the signatures: an author can make many for one payload."""
    return RecordHash(hashlib.sha256(message(envelope)).hexdigest())


def signers(envelope: Envelope) -> tuple[SigningKey, ...]:
    """The Ed25519 keys that the envelope names, unverified."""
    keys = (signature.keyid for signature in envelope.signatures)
    return tuple(SigningKey(key) for key in keys if not key.startswith(_ROOT))


def root_signatures(envelope: Envelope) -> tuple[tuple[Fingerprint, bytes], ...]:
    return tuple(
        (Fingerprint(signature.keyid.removeprefix(_ROOT)), signature.sig)
        for signature in envelope.signatures
        if signature.keyid.startswith(_ROOT)
    )


def verified(envelope: Envelope, kind: str, key: SigningKey) -> bytes:
    """The payload, if it is of this kind and signed by this key; else BadSignature."""
    if envelope.payloadType != payload_type(kind):
        raise BadSignature(f"a message of another type in place of {kind}")
    if not signed_by(envelope, key):
        raise BadSignature(f"the signature on {kind}")
    return envelope.payload


def signed_by(envelope: Envelope, key: SigningKey) -> bool:
    values = [signature.sig for signature in envelope.signatures if signature.keyid == key]
    return bool(values) and all(key_pairs.verify(key, message(envelope), value) for value in values)


def open_as(cls: type[T], envelope: Envelope, kind: str, key: SigningKey) -> T:
    """Verify, then parse strictly. Raises BadSignature or BadValue."""
    payload = verified(envelope, kind, key)
    return codec.loads(cls, payload, max_bytes=len(payload))


def reopen(cls: type[T], raw: bytes) -> T:
    """Parse an envelope that was verified before it was stored."""
    payload = decode(raw, max_bytes=len(raw)).payload
    return codec.loads(cls, payload, max_bytes=len(payload))
