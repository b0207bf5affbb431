"""Validates a single record before it enters a roster.

Invariants:
* The size of a record is checked before it is parsed, and its Ed25519 signatures are verified
  before its body is parsed.
* A record of a known kind belongs to this mesh, and is signed by the author that its body names.
  Any further signature is one that the record requires: a recovery key's, or a root's.
* An admission gives a key the address that is derived from that key. No key admits itself, except
  the founder's in the genesis.
* A record of an unknown kind is checked only for size, form and signatures. It is kept unread, so
  that a mesh can be upgraded one node at a time.
"""

import functools
import hashlib
from ipaddress import IPv6Address
from typing import TypeVar

from msgspec import Struct

from keel.formats import codec
from keel.mesh.membership import addressing, dsse, records
from keel.mesh.membership.dsse import Envelope
from keel.results.errors import BadSignature, Refused
from keel.values.types import MeshId, RecordHash, SigningKey

SelfSigned = TypeVar("SelfSigned", records.Genesis, records.SelfRecord)

_REMEDY = (
    "run `keel --version` on both nodes. If the versions are equal, do not trust the sending node"
)


class Founding(Struct, frozen=True, kw_only=True):
    """A verified genesis."""

    mesh: MeshId
    genesis: records.Genesis
    record: RecordHash
    raw: bytes

    def address_of(self, key: SigningKey) -> IPv6Address:
        return addressing.address_of(self.mesh, key)


class VerifiedRecord(Struct, frozen=True, kw_only=True):
    """`signer` is the record's author. `body` is None for an unknown kind."""

    record: RecordHash
    kind: str
    signer: SigningKey
    body: records.Record | None
    raw: bytes

    @property
    def admission(self) -> records.Admission:
        assert isinstance(self.body, records.Admission)  # noqa: S101
        return self.body


def read_genesis(raw: bytes) -> Founding:
    envelope, genesis = _read_self_signed(records.Genesis, records.GENESIS, raw)
    record = dsse.record_hash(envelope)
    return Founding(mesh=addressing.mesh_id_of(envelope), genesis=genesis, record=record, raw=raw)


def read(raw: bytes, mesh: MeshId) -> VerifiedRecord:
    """Validate a record of this mesh. Raise BadValue, BadSignature or Refused."""
    validate = _validate if len(raw) <= records.UNKNOWN.max_bytes else _validate.__wrapped__
    return validate(raw, mesh)


# Without the cache, every new record would cause the whole roster to be verified again.
@functools.lru_cache(maxsize=2048)
def _validate(raw: bytes, mesh: MeshId) -> VerifiedRecord:
    envelope = dsse.decode(raw, max_bytes=records.MAX_RECORD_BYTES)
    name = dsse.kind_of(envelope)
    kind = records.KINDS.get(name, records.UNKNOWN)
    if len(raw) > kind.max_bytes:
        text = f"a record of kind {name} has {len(raw)} bytes, but the limit is {kind.max_bytes}"
        raise Refused("record-too-large", text, _REMEDY)
    author = _verify_signatures(envelope)
    if kind.body is None:
        _, record = record_names(raw)
        return VerifiedRecord(record=record, kind=name, signer=author, body=None, raw=raw)
    body: records.Record = codec.loads(kind.body, envelope.payload, max_bytes=len(envelope.payload))
    origin = addressing.mesh_id_of(envelope) if isinstance(body, records.Genesis) else body.mesh
    if origin != mesh:
        raise Refused(
            "foreign-mesh",
            f"a record belongs to mesh {origin}, not to mesh {mesh}",
            "find out which node sent the record, and check which mesh that node is in",
        )
    _check_author(body, envelope)
    if isinstance(body, records.Admission):
        _check_admission(body)
    if isinstance(body, records.Removal) and body.grounds:
        _check_mutual_roots(body)
    record = dsse.record_hash(envelope)
    return VerifiedRecord(record=record, kind=name, signer=author, body=body, raw=raw)


def record_names(raw: bytes) -> tuple[RecordHash, RecordHash]:
    """Return a record's hash for a node that knows its kind, and for a node that does not.

    The second hash also covers the signatures. Otherwise a copy with a damaged root signature would
    keep the intact record out of the roster.
    """
    envelope = dsse.decode(raw, max_bytes=records.MAX_RECORD_BYTES)
    return dsse.record_hash(envelope), RecordHash(hashlib.sha256(raw).hexdigest())


def _read_self_signed(cls: type[SelfSigned], kind: str, raw: bytes) -> tuple[Envelope, SelfSigned]:
    envelope = dsse.decode(raw, max_bytes=records.KINDS[kind].max_bytes)
    body = dsse.open_as(cls, envelope, kind, _verify_signatures(envelope))
    _check_author(body, envelope)
    return envelope, body


def _verify_signatures(envelope: Envelope) -> SigningKey:
    """Verify every Ed25519 signature, and return the key of the first."""
    keys = dsse.signers(envelope)
    if not keys or not all(dsse.signed_by(envelope, key) for key in keys):
        raise BadSignature(f"the signature of a record of kind {dsse.kind_of(envelope)}")
    return keys[0]


def _check_author(body: records.Record, envelope: Envelope) -> None:
    match body:
        case (
            records.Admission(admitted_by=author)
            | records.Removal(removed_by=author)
            | records.Vote(voter=author)
        ):
            pass
        case _:
            author = body.ed25519
    roots = 1 if isinstance(body, records.RootSigned) else 0
    expected = (author, *_recovery_signers(body))
    if dsse.signers(envelope) != expected or len(dsse.root_signatures(envelope)) != roots:
        what = f"a record of kind {dsse.kind_of(envelope)}"
        raise BadSignature(what, "is not signed by exactly the keys that it names")


def _recovery_signers(body: records.Record) -> tuple[SigningKey, ...]:
    """Return the recovery key that has to sign the record after its author, if any."""
    match body:
        case records.KeyRemoval(key=key):
            return (key,)
        case records.RecoveryKey(handed_over=True, previous=previous) if previous is not None:
            return (previous,)
        case _:
            return ()


def _check_admission(body: records.Admission) -> None:
    if body.admitted_by == body.ed25519:
        raise Refused("self-admission", "an admission is signed by the key that it admits", _REMEDY)
    if body.address != addressing.address_of(body.mesh, body.ed25519):
        text = f"the address {body.address} in the admission of {body.name} does not match its key"
        raise Refused("address-not-of-key", text, _REMEDY)


def _check_mutual_roots(body: records.Removal) -> None:
    remover, subject = (
        _read_self_signed(records.SelfRecord, records.SELF, raw)[1] for raw in body.grounds
    )
    if (
        (remover.ed25519, subject.ed25519) != (body.removed_by, body.subject)
        or {remover.mesh, subject.mesh} != {body.mesh}
        or body.subject not in remover.roots
        or body.removed_by not in subject.roots
    ):
        text = "a removal does not prove that the two members are trust roots of each other"
        raise Refused("grounds-do-not-hold", text, _REMEDY)
