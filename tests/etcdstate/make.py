"""Factories of etcd's messages: one mesh, one root, named members, a fixed clock.

ECDSA signatures are random, so each signed object is created once and cached.
"""

from datetime import timedelta
from functools import cache
from ipaddress import IPv6Address

from keel.mesh.etcd_ids import bootstrap_cluster_id, cluster_token
from keel.mesh.etcdmsg import KIND_CLUSTER, ClusterRecord, Grant, new_record, seal_by_root
from keel.mesh.etcdpki import encode_credential
from keel.mesh.etcdpki.bundle import encode_bundle
from keel.mesh.etcdpki.certs import Authority, der, fingerprint
from keel.mesh.etcdpki.crls import Revoked, new_crl
from keel.mesh.etcdpki.ledger import Event, GrantLine, Ledger, line_of
from keel.mesh.etcdstate import Cluster, RecordState, Stage
from keel.mesh.etcdstate.bootstraps import BootstrapAttempt, BootstrapMember
from keel.mesh.membership import dsse, key_pairs
from keel.mesh.membership.key_pairs import SigningPair, signing_pair
from keel.mesh.membership.records import HOLDER, Generation, SignerRecord
from keel.values.record_types import replace
from keel.values.types import FormationId, MeshId, Nonce, RecordHash, Secret, SigningKey
from tests.etcdpki import make as pki
from tests.etcdpki.make import MESH, NOW

NONCE = Nonce("ab" * 16)
F1, F2 = FormationId("01" * 8), FormationId("02" * 8)


root = cache(pki.root)


@cache
def intermediate(*, address: IPv6Address, number: int = 1) -> Authority:
    return pki.intermediate(root(), address=address, number=number)


def pair(name: str) -> SigningPair:
    return signing_pair(Secret(pki.bytes_of(f"seed {name}", 32)))


def key(name: str) -> SigningKey:
    return pair(name).public


def address(name: str) -> IPv6Address:
    return IPv6Address(f"fd0a:1b2c:3d4e::{ord(name):x}:1")


def party(name: str) -> BootstrapMember:
    return BootstrapMember(address=address(name), key=key(name))


def formation(
    names: str = "abc", *, name: FormationId = F1, mesh: MeshId = MESH, confirmed: bool = False
) -> BootstrapAttempt:
    members = tuple(party(each) for each in names)
    return BootstrapAttempt(
        formation=name,
        nonce=NONCE,
        members=members,
        cluster_id=bootstrap_cluster_id(
            (one.address for one in members), cluster_token(mesh, name)
        ),
        reserved=NOW,
        expires=NOW + timedelta(hours=1),
        confirmed=confirmed,
    )


@cache
def holder_statement(by: Authority | None = None, *, epoch: int = 1, mesh: MeshId = MESH) -> bytes:
    by = by or root()
    named = (Generation(number=1, root=fingerprint(by.certificate)),)
    body = SignerRecord(mesh=mesh, ed25519=key("a"), epoch=epoch, generations=named)
    return seal_by_root(HOLDER, body, by)


def record(
    of: BootstrapAttempt | None = None,
    *,
    epoch: int = 1,
    state: RecordState = RecordState.NEW,
    names: str = "abc",
) -> ClusterRecord:
    return new_record(
        of or formation(),
        mesh=MESH,
        epoch=epoch,
        nonce=NONCE,
        state=state,
        members=[address(name) for name in names],
        root=fingerprint(root().certificate),
        crl_number=1,
        holder=holder_statement(),
        now=NOW,
    )


@cache
def sealed(body: ClusterRecord, by: Authority | None = None) -> bytes:
    return seal_by_root(KIND_CLUSTER, body, by or root())


@cache
def crl(*revoked: Revoked, by: Authority | None = None, number: int = 1) -> bytes:
    return new_crl(by or root(), revoked, number=number, now=NOW)


@cache
def grant(name: str = "c") -> Grant:
    return Grant(
        mesh=MESH,
        address=address(name),
        ed25519=key(name),
        intermediate=der(intermediate(address=address(name)).certificate),
        roots=(der(root().certificate),),
        crl=crl(),
        holder=holder_statement(),
    )


def grant_line(name: str = "c", *, number: int = 1, seconds: int = 0) -> GrantLine:
    certificate = intermediate(address=address(name), number=number).certificate
    return line_of(
        Event.GRANTED, certificate, address(name), key(name), NOW + timedelta(seconds=seconds)
    )


def ledger(*lines: GrantLine) -> Ledger:
    return Ledger(lines=lines)


def resigned(raw: bytes, by: SigningPair) -> bytes:
    """The same payload and type, signed by another member instead."""
    old = dsse.decode(raw, max_bytes=1 << 16)
    bare = replace(old, signatures=())
    return dsse.encode(dsse.with_signature(bare, by.public, key_pairs.sign(by, dsse.message(bare))))


def cluster(stage: Stage = Stage.STARTING, *, attempt: int = 1) -> Cluster:
    """cluster.json of a member of the formation `abc`."""
    if stage is Stage.IDLE:
        return Cluster()
    of = formation()
    return Cluster(
        stage=stage,
        formation=of.formation,
        nonce=of.nonce,
        attempt=attempt,
        record=RecordHash("0" * 64),
        epoch=1,
        cluster_id=of.cluster_id,
    )


@cache
def credential(name: str = "c") -> Secret:
    """member.pem of a member."""
    return encode_credential(pki.member(intermediate(address=address(name)), address=address(name)))


@cache
def bundle(by: Authority | None = None) -> bytes:
    return encode_bundle([(by or root()).certificate])
