"""Signed records about etcd. The root signs cluster records; members sign the other kinds."""

from collections.abc import Iterable
from datetime import datetime
from ipaddress import IPv6Address

from keel.mesh.etcd.ids import cluster_token
from keel.mesh.etcdpki.certs import Authority, fingerprint, sign_with_root
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import RecordState
from keel.mesh.etcdstate.bootstraps import RECORD_LIFE, BootstrapAttempt
from keel.mesh.membership import dsse, records
from keel.mesh.membership.key_pairs import SigningPair
from keel.record_types import public_record
from keel.types import (
    EtcdClusterId,
    EtcdMemberId,
    Fingerprint,
    FormationId,
    MeshId,
    Nonce,
    SigningKey,
)

KIND_ENROLMENT = "enrolment"
KIND_CLUSTER = "cluster"
KIND_REVOCATION = "revocation"
KIND_GIVEN_UP = "given-up"


MAX_RECORD_BYTES = 64 * 1024


@public_record
class Enrolment:
    """A member's request for an intermediate."""

    mesh: MeshId
    address: IPv6Address
    ed25519: SigningKey
    csr: bytes
    nonce: Nonce


@public_record
class Grant:
    """The answer to an enrolment, in DER. It needs no envelope: the root signed its parts."""

    mesh: MeshId
    address: IPv6Address
    ed25519: SigningKey
    intermediate: bytes
    roots: tuple[bytes, ...]
    crl: bytes
    holder: bytes  # the envelope of the signer's statement


@public_record
class ClusterRecord:
    """The list of etcd's members, by which a node configures its etcd."""

    mesh: MeshId
    formation: FormationId
    token: str
    cluster_id: EtcdClusterId
    epoch: int
    nonce: Nonce
    issued: datetime
    expires: datetime
    state: RecordState
    members: tuple[IPv6Address, ...]
    root: Fingerprint
    crl_number: int
    holder: bytes  # the envelope of the signer's statement
    replaces: EtcdMemberId | None = None  # the receiver's ID before it lost its data

    def __post_init__(self) -> None:
        if self.replaces is not None and self.state is RecordState.NEW:
            raise ValueError("a bootstrap replaces nobody")
        if self.members != tuple(sorted(set(self.members))):
            raise ValueError("members are listed once and in order of address")
        records.in_range(self.epoch, "epoch")


@public_record
class Revocation:
    """`by` asks the signer to revoke all certificates of a member."""

    mesh: MeshId
    address: IPv6Address
    ed25519: SigningKey
    by: SigningKey
    reason: Reason
    time: datetime
    nonce: Nonce


@public_record
class GivenUp:
    """A member's promise that it saw no leader of a formation and will never start it."""

    mesh: MeshId
    formation: FormationId
    ed25519: SigningKey
    time: datetime
    nonce: Nonce


def new_record(
    formation: BootstrapAttempt,
    *,
    mesh: MeshId,
    epoch: int,
    nonce: Nonce,
    state: RecordState,
    members: Iterable[IPv6Address],
    root: Fingerprint,
    crl_number: int,
    holder: bytes,
    now: datetime,
    replaces: EtcdMemberId | None = None,
) -> ClusterRecord:
    """`epoch` must be in the bootstrap log on disk already, so that it is never used twice."""
    return ClusterRecord(
        mesh=mesh,
        formation=formation.formation,
        token=cluster_token(mesh, formation.formation),
        cluster_id=formation.cluster_id,
        epoch=epoch,
        nonce=nonce,
        issued=now,
        expires=now + RECORD_LIFE,
        state=state,
        members=tuple(sorted(set(members))),
        root=root,
        crl_number=crl_number,
        holder=holder,
        replaces=replaces,
    )


def seal_by_root(
    kind: str, body: object, root: Authority, *, member: SigningPair | None = None
) -> bytes:
    """An envelope signed by the root. A record for the roster also needs `member`'s signature."""
    envelope = dsse.seal(kind, body, *(() if member is None else (member,)))
    key_id = dsse.root_key_id(fingerprint(root.certificate))
    signature = sign_with_root(root, dsse.message(envelope))
    return dsse.encode(dsse.with_signature(envelope, key_id, signature))
