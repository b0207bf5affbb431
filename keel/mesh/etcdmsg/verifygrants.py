"""Verifies what the signer sends, and the members' requests to it. Raises Refused."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from ipaddress import IPv6Address
from typing import TypeVar

from cryptography import x509
from msgspec import Struct

from keel import codec
from keel.errors import BadSignature, BadValue, PkiRejected, Refused
from keel.mesh.etcd.ids import bootstrap_cluster_id, cluster_token
from keel.mesh.etcdmsg import KIND_CLUSTER, MAX_RECORD_BYTES, ClusterRecord, Grant
from keel.mesh.etcdmsg.signedrecords import Enrolment, Revocation
from keel.mesh.etcdpki import bundle, certs, chain, crls
from keel.mesh.etcdstate import Cluster, RecordState, Stage
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE, RECORD_LIFE
from keel.mesh.membership import dsse
from keel.mesh.membership.records import HOLDER, RESET, Generation, ResetRecord, SignerRecord
from keel.mesh.node import clock_skew
from keel.types import Fingerprint, MeshId, SigningKey

T = TypeVar("T", SignerRecord, ResetRecord, ClusterRecord)
M = TypeVar("M", bound=Enrolment | Revocation)

ASK_SIGNER = "nothing is changed; let the signer send it again: `keel mesh etcd tend` there"
ASK_AGAIN = "nothing is changed; run `keel mesh etcd tend` on its sender, with the same keel"
SEE_STATUS = "nothing is changed; look at `keel mesh etcd status` here and at the signer"


class CheckedGrant(Struct, frozen=True, kw_only=True):
    intermediate: x509.Certificate
    roots: tuple[x509.Certificate, ...]
    crl_number: int


class CheckedRecord(Struct, frozen=True, kw_only=True):
    record: ClusterRecord
    statement: SignerRecord
    again: bool  # this very record was accepted before


def check_grant(
    grant: Grant,
    now: datetime,
    *,
    mesh: MeshId,
    address: IPv6Address,
    member: SigningKey,
    key: certs.PublicKeyHash,
    pinned: frozenset[Fingerprint],
    trusted: bool,
    current: SignerRecord | None,
) -> CheckedGrant:
    """`pinned` are the roots that this node or its token knows. Only a `trusted` sender (the
    inviter or a trust root) may add to them."""
    if grant.mesh != mesh:
        raise Refused("grant-other-mesh", "the grant is for another mesh", ASK_SIGNER)
    if (grant.address, grant.ed25519) != (address, member):
        raise Refused("grant-not-for-me", "the grant is another member's", ASK_SIGNER)
    with rejected_as("grant-roots"):
        roots = bundle.from_der(grant.roots)
    offered = bundle.fingerprints(roots)
    vouched_for = trusted and (not pinned or offered & pinned)
    if not (offered <= pinned or vouched_for):
        raise Refused(
            "grant-root-unknown",
            "the grant brings a root that neither the invite nor a trust root vouches for",
            "get a new invite from the signer, or `keel mesh trust add --root` its node here",
        )
    with rejected_as("grant-chain"):
        intermediate = certs.parse_certificate(grant.intermediate)
        root = chain.issuer_of(intermediate, roots)
        chain.check_grant(intermediate, root, mesh=mesh, address=address, key=key, now=now)
    with rejected_as("grant-crl"):
        crl = crls.read_crl(grant.crl, roots)
    if crl.revokes(intermediate):
        raise Refused(
            "grant-revoked",
            "the granted intermediate is revoked already",
            "`keel mesh leave` here, then join again with a new invite",
        )
    check_signer(grant.holder, roots, current=current)
    return CheckedGrant(intermediate=intermediate, roots=roots, crl_number=crl.number)


def check_signer(
    raw: bytes, roots: Sequence[x509.Certificate], *, current: SignerRecord | None = None
) -> SignerRecord:
    """Verify a statement that names the signer. It must not contradict the `current` one."""
    statement = _verify_and_parse(SignerRecord, HOLDER, raw, roots)
    if current and statement.epoch < current.epoch:
        raise Refused(
            "holder-old",
            "the signer statement is older than one that was seen here",
            "the signer was restored or moved: look at `keel mesh etcd status` on each node",
        )
    if current and statement.epoch == current.epoch and statement.ed25519 != current.ed25519:
        raise Refused(
            "holder-tie",
            "two nodes hold the etcd root under one epoch; this one obeys the one it knew first",
            "one of them is a copy: stop it, then look at `keel mesh etcd status` on each node",
        )
    return statement


def read_reset(raw: bytes, roots: Sequence[x509.Certificate]) -> ResetRecord:
    return _verify_and_parse(ResetRecord, RESET, raw, roots)


def read_record(raw: bytes, roots: Sequence[x509.Certificate]) -> ClusterRecord:
    """Verify only the signature, as for a record that was accepted earlier."""
    return _verify_and_parse(ClusterRecord, KIND_CLUSTER, raw, roots)


def check_record(
    raw: bytes,
    now: datetime,
    *,
    address: IPv6Address,
    roots: Sequence[x509.Certificate],
    cluster: Cluster,
    change_pending: bool,
    current: SignerRecord | None,
) -> CheckedRecord:
    """Verify a cluster record, and that this node may act on it now."""
    record = read_record(raw, roots)
    statement = check_signer(record.holder, roots, current=current)
    _check_cluster_id(record, cluster)
    if address not in record.members:
        raise Refused("record-not-for-me", "the cluster record does not name this node", SEE_STATUS)
    again = dsse.record_hash(_decode(KIND_CLUSTER, raw)) == cluster.record
    if not again:
        _check_dates(record, now)
        _check_stage(record, cluster, change_pending)
    return CheckedRecord(record=record, statement=statement, again=again)


def open_request(cls: type[M], kind: str, raw: bytes, mesh: MeshId) -> M:
    """Verify that the member it names as its author signed this request for this mesh."""
    envelope = _decode(kind, raw)
    signers = dsse.signers(envelope)
    if len(signers) != 1:
        raise _refusal(kind, "malformed", f"one member signs a message of {kind}")
    try:
        body = dsse.open_as(cls, envelope, kind, signers[0])
    except (BadSignature, BadValue) as error:
        fault = "signature" if isinstance(error, BadSignature) else "malformed"
        raise _refusal(kind, fault, error.summary()) from error
    if (body.by if isinstance(body, Revocation) else body.ed25519) != signers[0]:
        raise _refusal(kind, "signature", f"the {kind} names another signer")
    if body.mesh != mesh:
        raise _refusal(kind, "other-mesh", f"the {kind} is for another mesh")
    return body


def _decode(kind: str, raw: bytes) -> dsse.Envelope:
    try:
        envelope = dsse.decode(raw, max_bytes=MAX_RECORD_BYTES)
    except BadValue as error:
        raise _refusal(kind, "malformed", error.summary()) from error
    if dsse.kind_of(envelope) != kind:
        raise _refusal(kind, "malformed", f"not a message of {kind}")
    return envelope


def is_signed_by(envelope: dsse.Envelope, root: x509.Certificate) -> bool:
    message, signatures = dsse.message(envelope), dsse.root_signatures(envelope)
    return any(certs.verify_root_signature(root, message, value) for _, value in signatures)


def _check_cluster_id(record: ClusterRecord, cluster: Cluster) -> None:
    """The ID follows from the bootstrap and never changes: another one means a second cluster."""
    if record.token != cluster_token(record.mesh, record.formation):
        raise Refused("record-token", "the cluster token is not its formation's", ASK_SIGNER)
    expected = [cluster.cluster_id] if cluster.formation == record.formation else []
    if record.state is RecordState.NEW:
        if len(record.members) != BOOTSTRAP_SIZE:
            raise Refused("record-size", f"a bootstrap has {BOOTSTRAP_SIZE} members", ASK_SIGNER)
        expected.append(bootstrap_cluster_id(record.members, record.token))
    if any(cluster_id not in (None, record.cluster_id) for cluster_id in expected):
        raise Refused("record-cluster-id", "the cluster ID is not the bootstrap's", ASK_SIGNER)


def _check_dates(record: ClusterRecord, now: datetime) -> None:
    if record.expires - record.issued != RECORD_LIFE:
        raise Refused("record-life", "a cluster record lives for an hour", ASK_SIGNER)
    if record.issued > now + clock_skew.LIMIT:
        raise Refused(
            "record-from-future",
            f"the cluster record is of {codec.format_time(record.issued)},"
            f" here it is {codec.format_time(now)}",
            "set both clocks right, `timedatectl` shows them; the timer tries again",
        )
    if record.expires <= now:
        raise Refused(
            "record-expired",
            f"the cluster record ended at {codec.format_time(record.expires)}",
            "nothing: the signer's timer signs it again; `keel mesh etcd tend` there hastens it",
        )


def _check_stage(record: ClusterRecord, cluster: Cluster, change_pending: bool) -> None:
    if record.formation in cluster.given_up:
        raise Refused("record-given-up", "this node has given that formation up", SEE_STATUS)
    formed = cluster.stage is Stage.FORMED
    if formed and record.formation != cluster.formation:
        raise Refused(
            "record-other-cluster",
            "this node is in a cluster, and the record is another's",
            "`keel mesh leave` here if it shall go to the other one, then join it again",
        )
    if cluster.stage is Stage.STARTING and record.formation != cluster.formation:
        raise Refused(
            "record-other-formation",
            "this node is starting another formation and has not given it up",
            "nothing: the signer asks this node to give the old one up, then sends it again",
        )
    if record.epoch <= cluster.epoch:
        raise Refused("record-not-newer", "a newer cluster record was taken here", SEE_STATUS)
    if formed and record.state is RecordState.NEW:
        raise Refused("record-second-birth", "the cluster was formed already", SEE_STATUS)
    if change_pending:
        raise Refused(
            "record-window",
            "a change to the network waits here for its confirmation",
            "nothing: the change is confirmed or undone by itself; the timer goes on then",
        )


@contextmanager
def rejected_as(rule: str, remedy: str = ASK_SIGNER) -> Iterator[None]:
    try:
        yield
    except PkiRejected as error:
        raise Refused(rule, error.summary(), remedy) from error


def _verify_and_parse(cls: type[T], kind: str, raw: bytes, roots: Sequence[x509.Certificate]) -> T:
    envelope = _decode(kind, raw)
    root = next((root for root in roots if is_signed_by(envelope, root)), None)
    if root is None:
        raise _refusal(
            kind,
            "signature",
            f"no root that this node trusts signed the message of {kind}",
            "compare the root's fingerprint in `keel mesh etcd status` here and at the signer",
        )
    try:
        body = codec.loads(cls, envelope.payload, max_bytes=MAX_RECORD_BYTES)
    except BadValue as error:
        raise _refusal(kind, "malformed", error.summary()) from error
    if body.mesh != certs.mesh_of(root):
        raise _refusal(kind, "other-mesh", "it is signed for another mesh", SEE_STATUS)
    signed_by = Generation(number=certs.generation_of(root), root=certs.fingerprint(root))
    match body:
        case SignerRecord() if signed_by not in body.generations:
            raise Refused("holder-roots", "the signer statement lacks its own root", SEE_STATUS)
        case ClusterRecord() if body.root != signed_by.root:
            raise Refused("record-root", "the cluster record names another root", ASK_SIGNER)
    return body


def _refusal(kind: str, fault: str, text: str, remedy: str = ASK_AGAIN) -> Refused:
    return Refused(f"{'record' if kind == KIND_CLUSTER else kind}-{fault}", text, remedy)
