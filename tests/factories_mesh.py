"""Records for tests. Members are identified by name, and their keys are derived from the name.

The records are built without keel.mesh.membership.record_builder, so that dishonest records are
possible too.
"""

import hashlib
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

from keel.mesh.membership import dsse, key_pairs, roster
from keel.mesh.membership.addressing import address_of, mesh_id_of
from keel.mesh.membership.announced import KINDS_OF_MESSAGE
from keel.mesh.membership.dsse import Envelope
from keel.mesh.membership.key_pairs import SigningPair
from keel.mesh.membership.records import (
    Admission,
    CrlRecord,
    Generation,
    Genesis,
    Removal,
    SelfRecord,
    SignerRecord,
    Vote,
)
from keel.mesh.membership.validation import VerifiedRecord, read
from keel.values.record_types import replace
from keel.values.types import (
    Capability,
    Fingerprint,
    MeshId,
    NodeName,
    Nonce,
    RecordHash,
    Secret,
    SigningKey,
    WgKey,
)

ROOT = Generation(number=1, root=Fingerprint("ab" * 32))
NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)


def hashed(*words: object) -> bytes:
    return hashlib.sha256("/".join(map(str, words)).encode()).digest()


def pair(name: str) -> SigningPair:
    return key_pairs.signing_pair(Secret(hashed("sign", name)))


def key(name: str) -> SigningKey:
    return pair(name).public


def wg(name: str) -> WgKey:
    return key_pairs.wg_pair(Secret(hashed("wg", name))).public


def nonce(*words: object) -> Nonce:
    return Nonce(hashed("nonce", *words)[:16].hex())


def at(minutes: float) -> datetime:
    return NOON + timedelta(minutes=minutes)


def genesis(name: str = "f") -> Envelope:
    body = Genesis(
        name=NodeName(name),
        ed25519=key(name),
        wireguard=wg(name),
        capability=Capability.ETCD,
        time=NOON,
        nonce=nonce("genesis", name),
    )
    return dsse.seal("genesis", body, pair(name))


class Mesh:
    """Builds the records of one mesh, whose founder is `f`. Each builder returns encoded bytes."""

    def __init__(self, founding: Envelope | None = None) -> None:
        self.genesis = founding or genesis()
        self.genesis_raw = dsse.encode(self.genesis)
        self.id: MeshId = mesh_id_of(self.genesis)
        self.empty = roster.from_genesis(self.genesis_raw)

    def admission_body(
        self, by: str, who: str, *, minutes: float = 1, wireguard: WgKey | None = None, n: int = 0
    ) -> Admission:
        return Admission(
            mesh=self.id,
            name=NodeName(who),
            ed25519=key(who),
            address=self.address(who),
            wireguard=wireguard or wg(who),
            capability=Capability.NONE,
            admitted_by=key(by),
            time=at(minutes),
            nonce=nonce("admission", by, who, n),
        )

    def admission(self, by: str, who: str, **fields) -> bytes:
        return seal("admission", self.admission_body(by, who, **fields), by)

    def self_body(
        self,
        who: str,
        *,
        counter: int = 1,
        roots: Iterable[str] = (),
        wireguard: WgKey | None = None,
        since: float = 1,
    ) -> SelfRecord:
        return SelfRecord(
            mesh=self.id,
            ed25519=key(who),
            wireguard=wireguard or wg(who),
            wireguard_since=at(since),
            endpoints=(),
            capability=Capability.ETCD,
            roots=tuple(key(root) for root in roots),
            versions=KINDS_OF_MESSAGE,
            lived=counter,
            counter=counter,
            time=at(counter),
        )

    def said(self, who: str, **fields) -> bytes:
        return seal("self", self.self_body(who, **fields), who)

    def removal_body(
        self,
        by: str,
        who: str,
        *,
        standing: Iterable[bytes] = (),
        grounds: tuple[bytes, ...] = (),
        n: int = 0,
    ) -> Removal:
        return Removal(
            mesh=self.id,
            subject=key(who),
            standing=self.hashes(*standing),
            grounds=grounds,
            removed_by=key(by),
            time=at(n),
            nonce=nonce("removal", by, who, n),
        )

    def removal(
        self, by: str, who: str, *, standing: Iterable[bytes] = (), mutual: bool = False, n: int = 0
    ) -> bytes:
        grounds = (self.said(by, roots=[who]), self.said(who, roots=[by])) if mutual else ()
        body = self.removal_body(by, who, standing=standing, grounds=grounds, n=n)
        return seal("removal", body, by)

    def vote(
        self,
        by: str,
        who: str,
        electorate: Iterable[bytes],
        *,
        standing: Iterable[bytes] = (),
        n: int = 0,
    ) -> bytes:
        body = Vote(
            mesh=self.id,
            subject=key(who),
            standing=self.hashes(*standing),
            electorate=(dsse.record_hash(self.genesis), *self.hashes(*electorate)),
            voter=key(by),
            time=at(n),
            nonce=nonce("vote", by, who, n),
        )
        return seal("vote", body, by)

    def crl_body(self, who: str, *, generation: int = 1, number: int = 1) -> CrlRecord:
        return CrlRecord(
            mesh=self.id, ed25519=key(who), generation=generation, number=number, der=b"0"
        )

    def crl(self, who: str, *, generation: int = 1, number: int = 1) -> bytes:
        return seal("crl", self.crl_body(who, generation=generation, number=number), who)

    def holder(self, who: str, *, epoch: int = 1) -> bytes:
        body = SignerRecord(mesh=self.id, ed25519=key(who), epoch=epoch, generations=(ROOT,))
        envelope = dsse.seal("holder", body, pair(who))
        return dsse.encode(dsse.with_signature(envelope, "root:" + "ab" * 32, b"\x30"))

    def address(self, who: str) -> IPv6Address:
        return address_of(self.id, key(who))

    def entry(self, raw: bytes) -> VerifiedRecord:
        return read(raw, self.id)

    def hashes(self, *raws: bytes) -> tuple[RecordHash, ...]:
        return tuple(dsse.record_hash(dsse.decode(raw, max_bytes=1 << 20)) for raw in raws)

    def roster(self, *raws: bytes) -> roster.Roster:
        merged = roster.merge(self.empty, raws)
        assert merged.refused == {}
        return merged.roster


def seal(kind: str, body: object, *names: str) -> bytes:
    return dsse.encode(dsse.seal(kind, body, *(pair(name) for name in names)))


def envelope_of(raw: bytes) -> Envelope:
    return dsse.decode(raw, max_bytes=1 << 20)


def forged(raw: bytes) -> bytes:
    """Return the same record with an invalid signature."""
    envelope = envelope_of(raw)
    (first, *rest) = envelope.signatures
    bad = replace(first, sig=bytes(64))
    return dsse.encode(replace(envelope, signatures=(bad, *rest)))
