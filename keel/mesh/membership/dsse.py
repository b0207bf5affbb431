"""Signs, encodes and verifies envelopes in the DSSE format.

An envelope's payload type names a kind and a version. A key ID is either an Ed25519 key in hex, or
`root:` and the fingerprint of etcd's root certificate. This module only carries signatures by the
root; keel.mesh.etcdmsg verifies them.

Invariants:
(D1) A signature covers the payload and its type. So it is valid for one kind and version only.
(D2) An envelope has exactly one encoding, and `decode` rejects all others. So a sender cannot
     multiply a record by encoding it in different ways.
"""

import hashlib
import re
from typing import TypeVar

from msgspec import Struct

from keel.formats import codec
from keel.mesh.membership import key_pairs
from keel.results.errors import BadSignature, BadValue
from keel.values.record_types import replace
from keel.values.types import Fingerprint, RecordHash, SigningKey

T = TypeVar("T")

MAX_SIGNATURES = 4  # every known kind has one or two
MAX_SIGNATURE_BYTES = 512  # the size of an RSA-4096 signature


_TYPE = re.compile(r"application/vnd\.keel\.([a-z][a-z0-9-]{0,39})\.v([1-9][0-9]{0,2})\+json")
_KEY_ID = re.compile(r"(root:)?[0-9a-f]{64}")
_ROOT = "root:"


class Signature(Struct, frozen=True, kw_only=True):
    keyid: str
    sig: bytes


class Envelope(Struct, frozen=True, kw_only=True):
    """A signed payload, with the field names of DSSE. Decoding verifies no signature."""

    payload: bytes
    payloadType: str
    signatures: tuple[Signature, ...]


def payload_type(kind: str) -> str:
    return f"application/vnd.keel.{kind}.v1+json"


def message(envelope: Envelope) -> bytes:
    """Return the bytes that are signed, in DSSE's pre-authentication encoding (D1)."""
    name = envelope.payloadType.encode()
    payload = envelope.payload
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
    """Parse an envelope, or raise BadValue. Only the output of `encode` is accepted (D2)."""
    envelope = codec.loads(Envelope, raw, max_bytes=max_bytes)
    kind_of(envelope)
    if not 1 <= len(envelope.signatures) <= MAX_SIGNATURES:
        raise BadValue("signatures", f"expected 1 to {MAX_SIGNATURES} signatures")
    for signature in envelope.signatures:
        if not _KEY_ID.fullmatch(signature.keyid):
            raise BadValue("signatures", "a key ID must be an Ed25519 key or root:FINGERPRINT")
        if len(signature.sig) > MAX_SIGNATURE_BYTES:
            raise BadValue("signatures", "a signature is too long")
    if len({signature.keyid for signature in envelope.signatures}) != len(envelope.signatures):
        raise BadValue("signatures", "the same key has signed twice")
    if encode(envelope) != raw:
        raise BadValue("", "the envelope is not in canonical form")
    return envelope


def kind_of(envelope: Envelope) -> str:
    """Return the kind, such as `self`. A later version has a suffix, as in `self.v2`."""
    match = _TYPE.fullmatch(envelope.payloadType)
    if match is None:
        raise BadValue("payloadType", "not a keel payload type")
    kind, version = match.groups()
    return kind if version == "1" else f"{kind}.v{version}"


def record_hash(envelope: Envelope) -> RecordHash:
    """Hash the payload and its type, but no signature: an author can create many valid ones."""
    return RecordHash(hashlib.sha256(message(envelope)).hexdigest())


def signers(envelope: Envelope) -> tuple[SigningKey, ...]:
    """Return the Ed25519 keys that the envelope names, without verifying their signatures."""
    keys = (signature.keyid for signature in envelope.signatures)
    return tuple(SigningKey(key) for key in keys if not key.startswith(_ROOT))


def root_signatures(envelope: Envelope) -> tuple[tuple[Fingerprint, bytes], ...]:
    return tuple(
        (Fingerprint(signature.keyid.removeprefix(_ROOT)), signature.sig)
        for signature in envelope.signatures
        if signature.keyid.startswith(_ROOT)
    )


def verified(envelope: Envelope, kind: str, key: SigningKey) -> bytes:
    """Return the payload. Raise BadSignature unless it is of this kind and signed by this key."""
    if envelope.payloadType != payload_type(kind):
        raise BadSignature("the message", f"is not of the expected type {kind}")
    if not signed_by(envelope, key):
        raise BadSignature(f"the signature of the {kind} message")
    return envelope.payload


def signed_by(envelope: Envelope, key: SigningKey) -> bool:
    values = [signature.sig for signature in envelope.signatures if signature.keyid == key]
    return bool(values) and all(key_pairs.verify(key, message(envelope), value) for value in values)


def open_as(cls: type[T], envelope: Envelope, kind: str, key: SigningKey) -> T:
    """Verify the envelope, and parse its payload strictly. Raise BadSignature or BadValue."""
    payload = verified(envelope, kind, key)
    return codec.loads(cls, payload, max_bytes=len(payload))


def open_answer(cls: type[T], envelope: Envelope, kind: str, key: SigningKey) -> T:
    """Like `open_as`, but ignore the fields of a later release."""
    payload = verified(envelope, kind, key)
    return codec.loads(cls, payload, max_bytes=len(payload), unknown=codec.Unknown.IGNORE)


def reopen(cls: type[T], raw: bytes) -> T:
    """Parse an envelope that was verified before it was stored."""
    payload = decode(raw, max_bytes=len(raw)).payload
    return codec.loads(cls, payload, max_bytes=len(payload))
