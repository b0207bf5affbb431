"""Signed records about etcd. The root signs cluster records; members sign the other kinds."""

from collections.abc import Iterable
from datetime import datetime
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcd_ids import cluster_token
from keel.mesh.etcdpki.certs import Authority, fingerprint, sign_with_root
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import RecordState
from keel.mesh.etcdstate.bootstraps import RECORD_LIFE, BootstrapAttempt
from keel.mesh.membership import dsse, records
from keel.mesh.membership.key_pairs import SigningPair
from keel.values.types import (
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


MAX_RECORD_BYTES = 64 * 1024


class Enrolment(Struct, frozen=True, kw_only=True):
    """A member's request for its intermediate certificate. The member signs the request.

    Attributes:
        mesh: The ID of the mesh.
        address: The member's address in the mesh.
        ed25519: The member's signing key.
        csr: The certificate signing request, in DER.
        nonce: A random value that makes the request unique.
    """

    mesh: MeshId
    address: IPv6Address
    ed25519: SigningKey
    csr: bytes
    nonce: Nonce


class Grant(Struct, frozen=True, kw_only=True):
    """The signer's answer to an `Enrolment`.

    A grant has no signature, because the root has signed each part that must be trusted.

    Attributes:
        mesh: The ID of the mesh.
        address: The address of the member that receives the grant.
        ed25519: The signing key of that member.
        intermediate: The member's intermediate certificate, in DER.
        roots: The root certificates that the mesh trusts, in DER.
        crl: The current revocation list, in DER.
        holder: The envelope of the statement that names the signer.
    """

    mesh: MeshId
    address: IPv6Address
    ed25519: SigningKey
    intermediate: bytes
    roots: tuple[bytes, ...]
    crl: bytes
    holder: bytes


class ClusterRecord(Struct, frozen=True, kw_only=True):
    """The list of etcd's members, from which a node configures its etcd. The root signs the record.

    Attributes:
        mesh: The ID of the mesh.
        formation: The ID of the bootstrap or reset that created the cluster.
        token: etcd's initial cluster token, which is derived from `mesh` and `formation`.
        cluster_id: etcd's ID of the cluster.
        epoch: The sequence number of the record. A node accepts only a higher number than its last.
        nonce: The random value of the formation.
        issued: When the record was signed.
        expires: The time after which no node accepts the record. An accepted record stays in use.
        state: Whether the receiver creates the cluster or joins it.
        members: The addresses of etcd's members, in ascending order and without duplicates.
        root: The fingerprint of the root that signs the record.
        crl_number: The number of the signer's revocation list when the record was signed.
        holder: The envelope of the statement that names the signer.
        replaces: The receiver's previous member ID, if the receiver joins again with a new ID.
    """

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
    holder: bytes
    replaces: EtcdMemberId | None = None

    def __post_init__(self) -> None:
        if self.replaces is not None and self.state is RecordState.NEW:
            raise ValueError("the list for the first start of etcd cannot replace a member")
        if self.members != tuple(sorted(set(self.members))):
            raise ValueError("members must be listed once, in order of address")
        records.in_range(self.epoch, "epoch")


class Revocation(Struct, frozen=True, kw_only=True):
    """A request to the signer to revoke all certificates of a member. `by` signs the request.

    Attributes:
        mesh: The ID of the mesh.
        address: The address of the member whose certificates are to be revoked.
        ed25519: The signing key of that member.
        by: The signing key of the member that makes the request.
        reason: The reason for the revocation.
        time: When the request was made.
        nonce: A random value that makes the request unique.
    """

    mesh: MeshId
    address: IPv6Address
    ed25519: SigningKey
    by: SigningKey
    reason: Reason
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
    """Return an unsigned record of the cluster `formation`, valid from `now` for RECORD_LIFE.

    The other arguments are the fields of `ClusterRecord`; `members` may be in any order. The caller
    must first write `epoch` to the bootstrap log on disk, so that no epoch is used twice.
    """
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
    """Sign `body` with the root's key, and return the encoded envelope.

    `kind` is the type of the record, such as KIND_CLUSTER. `root` is the root certificate with its
    key. A record for the roster also needs a member's signature: pass the key pair as `member`.
    """
    envelope = dsse.seal(kind, body, *(() if member is None else (member,)))
    key_id = dsse.root_key_id(fingerprint(root.certificate))
    signature = sign_with_root(root, dsse.message(envelope))
    return dsse.encode(dsse.with_signature(envelope, key_id, signature))
