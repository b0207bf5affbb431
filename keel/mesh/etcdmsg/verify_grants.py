"""Verifies the signer's grants and records, and the members' requests to the signer.

Invariants:
* (X1) A grant is accepted only for this mesh, this member's address and signing key, and the key of
  this member's certificate request. Its certificate must be valid and not revoked.
* (X2) A grant may contain an unknown root only if the sender is trusted. If this node already knows
  a root, the grant must also contain a known root.
* A record of the root is parsed only after the signature of a trusted root has been verified.
* (X3) The epoch of the signer's statement never decreases, and one epoch never has two signers.
* (X4) A new cluster record is accepted only if it lists this member, has not expired, and has a
  higher epoch than the last record. The last accepted record may be repeated at any time.
* (X5) A member accepts no record of an abandoned formation, and no record of another formation than
  its current one. The cluster ID of a formation never changes.
* (X6) A member's request is accepted only with the signature of the author that the request names.

Every failure raises Refused. Most refusals can be sent back to the other node, so their texts say
"the receiver" instead of "this node".
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from ipaddress import IPv6Address
from typing import TypeVar

from cryptography import x509
from msgspec import Struct

from keel.formats import codec
from keel.mesh.etcd_ids import bootstrap_cluster_id, cluster_token
from keel.mesh.etcdmsg import KIND_CLUSTER, MAX_RECORD_BYTES, ClusterRecord, Grant
from keel.mesh.etcdmsg.signed_records import KIND_ENROLMENT, KIND_REVOCATION, Enrolment, Revocation
from keel.mesh.etcdpki import bundle, certs, chain, crls
from keel.mesh.etcdstate import Cluster, RecordState, Stage
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE, RECORD_LIFE
from keel.mesh.membership import dsse
from keel.mesh.membership.records import HOLDER, RESET, Generation, ResetRecord, SignerRecord
from keel.mesh.node import clock_skew
from keel.results import rule_names
from keel.results.errors import BadSignature, BadValue, PkiRejected, Refused
from keel.values.types import Fingerprint, MeshId, SigningKey

T = TypeVar("T", SignerRecord, ResetRecord, ClusterRecord)
M = TypeVar("M", bound=Enrolment | Revocation)

ASK_SIGNER = "run `keel mesh etcd tend` on the signer, which sends the message again"
ASK_AGAIN = (
    "check that both nodes run compatible versions of keel, then run `keel mesh etcd tend` on the"
    " node that sent the message"
)
SEE_STATUS = (
    "run `keel mesh etcd tend` on the signer. If the error remains, run `keel mesh status` on the"
    " signer and on the member that refused, and follow the hints"
)


class Rules(Struct, frozen=True):
    """The rules under which a signed message of one kind is refused."""

    malformed: str
    signature: str
    other_mesh: str


RULES: Mapping[str, Rules] = {
    KIND_CLUSTER: Rules("record-malformed", "record-signature", "record-other-mesh"),
    HOLDER: Rules("holder-malformed", "holder-signature", "holder-other-mesh"),
    RESET: Rules("reset-malformed", "reset-signature", "reset-other-mesh"),
    KIND_ENROLMENT: Rules("enrolment-malformed", "enrolment-signature", "enrolment-other-mesh"),
    KIND_REVOCATION: Rules("revocation-malformed", "revocation-signature", "revocation-other-mesh"),
}
SUBJECTS: Mapping[str, str] = {
    KIND_CLUSTER: "the signer's list of etcd members",
    HOLDER: "the announcement of the signer",
    RESET: "the record of the reset",
    KIND_ENROLMENT: "the certificate request",
    KIND_REVOCATION: "the revocation request",
}
"""What a refusal calls a message of each kind."""


class CheckedGrant(Struct, frozen=True, kw_only=True):
    intermediate: x509.Certificate
    roots: tuple[x509.Certificate, ...]
    crl_number: int


class CheckedRecord(Struct, frozen=True, kw_only=True):
    record: ClusterRecord
    statement: SignerRecord
    again: bool  # the same record was already accepted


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
    """Verify a grant for this member (X1, X2).

    `pinned` are the roots that this node already trusts, or that its invite named. `trusted` means
    that the sender is the inviter or a trust root. `current` is the last accepted signer statement.
    """
    if grant.mesh != mesh:
        raise Refused("grant-other-mesh", "the certificate was issued for another mesh", ASK_SIGNER)
    if (grant.address, grant.ed25519) != (address, member):
        raise Refused(
            "grant-not-for-me", "the certificate was issued for another member", ASK_SIGNER
        )
    with rejected_as("grant-roots"):
        roots = bundle.from_der(grant.roots)
    offered = bundle.fingerprints(roots)
    vouched_for = trusted and (not pinned or offered & pinned)
    if not (offered <= pinned or vouched_for):
        raise Refused(
            rule_names.GRANT_ROOT_UNKNOWN,
            "the certificate comes with an unknown root, which neither the invite nor a trust root"
            " confirms",
            "run `keel mesh sync` and `keel mesh etcd tend` on the node that needs the certificate."
            " Or join that node with a new invite from the signer",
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
            "the issued intermediate certificate is already revoked",
            "on the node that needs the certificate, run `keel mesh leave`, then join again with a"
            " new invite",
        )
    check_signer(grant.holder, roots, current=current)
    return CheckedGrant(intermediate=intermediate, roots=roots, crl_number=crl.number)


def check_signer(
    raw: bytes, roots: Sequence[x509.Certificate], *, current: SignerRecord | None = None
) -> SignerRecord:
    """Verify a statement that names the signer. It must not contradict `current` (X3)."""
    statement = _verify_and_parse(SignerRecord, HOLDER, raw, roots)
    if current and statement.epoch < current.epoch:
        raise Refused(
            "holder-old",
            "the members disagree about the signer or its root certificate: the message has"
            f" version {statement.epoch} of that information, and version {current.epoch} was"
            " already accepted",
            "run `keel mesh etcd tend` on the node that sent the message. If the error remains,"
            " the signer may have moved, or its disk may have been restored. `keel mesh etcd"
            " status` on each member shows which signer the member accepts",
        )
    if current and statement.epoch == current.epoch and statement.ed25519 != current.ed25519:
        raise Refused(
            "holder-tie",
            "the members disagree about which member is the signer: two nodes act as the signer."
            " The receiver accepts only the node that it knew first",
            "both nodes have the root's key. Run `keel mesh etcd status` on each member to see"
            " which signer the member accepts, and shut down the node that should not sign",
        )
    return statement


def read_reset(raw: bytes, roots: Sequence[x509.Certificate]) -> ResetRecord:
    return _verify_and_parse(ResetRecord, RESET, raw, roots)


def read_record(raw: bytes, roots: Sequence[x509.Certificate]) -> ClusterRecord:
    """Verify who signed a cluster record, but not whether this node may act on the record."""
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
    """Verify a cluster record, and that this node may act on it (X4, X5)."""
    record = read_record(raw, roots)
    statement = check_signer(record.holder, roots, current=current)
    _check_cluster_id(record, cluster)
    if address not in record.members:
        raise Refused(
            "record-not-for-me",
            "the signer's list of etcd members does not include the receiver",
            SEE_STATUS,
        )
    again = dsse.record_hash(_decode(KIND_CLUSTER, raw)) == cluster.record
    if not again:
        _check_dates(record, now)
        _check_stage(record, cluster, change_pending)
    return CheckedRecord(record=record, statement=statement, again=again)


def open_request(cls: type[M], kind: str, raw: bytes, mesh: MeshId) -> M:
    """Verify a member's request for this mesh (X6), and return its content."""
    envelope = _decode(kind, raw)
    signers = dsse.signers(envelope)
    if len(signers) != 1:
        raise _malformed(kind, f"expected the signature of one member, found {len(signers)}")
    try:
        body = dsse.open_as(cls, envelope, kind, signers[0])
    except BadSignature as error:
        raise _bad_signature(kind, error.summary()) from error
    except BadValue as error:
        raise _malformed(kind, error.summary()) from error
    author = body.by if isinstance(body, Revocation) else body.ed25519
    if author != signers[0]:
        raise _bad_signature(kind, "the signature is not from the member that the request names")
    if body.mesh != mesh:
        raise _other_mesh(kind, ASK_AGAIN)
    return body


def _decode(kind: str, raw: bytes) -> dsse.Envelope:
    try:
        envelope = dsse.decode(raw, max_bytes=MAX_RECORD_BYTES)
    except BadValue as error:
        raise _malformed(kind, error.summary()) from error
    if dsse.kind_of(envelope) != kind:
        raise _malformed(kind, "the envelope contains another kind of message")
    return envelope


def is_signed_by(envelope: dsse.Envelope, root: x509.Certificate) -> bool:
    message = dsse.message(envelope)
    signatures = dsse.root_signatures(envelope)
    return any(certs.verify_root_signature(root, message, value) for _, value in signatures)


def _check_cluster_id(record: ClusterRecord, cluster: Cluster) -> None:
    """The cluster ID follows from the bootstrap. A different ID would mean a second cluster."""
    if record.token != cluster_token(record.mesh, record.formation):
        raise Refused(
            "record-token",
            "the signer's list of etcd members has a wrong cluster token",
            ASK_SIGNER,
        )
    expected = [cluster.cluster_id] if cluster.formation == record.formation else []
    if record.state is RecordState.NEW:
        if len(record.members) != BOOTSTRAP_SIZE:
            raise Refused(
                "record-size",
                f"the signer's list of etcd members has {len(record.members)} entries, but a new"
                f" cluster must have exactly {BOOTSTRAP_SIZE}",
                ASK_SIGNER,
            )
        expected.append(bootstrap_cluster_id(record.members, record.token))
    if any(cluster_id not in (None, record.cluster_id) for cluster_id in expected):
        raise Refused(
            "record-cluster-id",
            "the signer's list of etcd members has a wrong cluster ID",
            ASK_SIGNER,
        )


def _check_dates(record: ClusterRecord, now: datetime) -> None:
    if record.expires - record.issued != RECORD_LIFE:
        raise Refused(
            "record-life",
            "the signer's list of etcd members is not valid for exactly one hour",
            ASK_SIGNER,
        )
    if record.issued > now + clock_skew.LIMIT:
        raise Refused(
            "record-from-future",
            f"the signer's list of etcd members was signed at {codec.format_time(record.issued)},"
            f" but the receiver's clock shows {codec.format_time(now)}",
            f"{clock_skew.RESTART_NTP} on the signer or the receiver, whichever has the wrong time."
            " The etcd timer retries automatically",
        )
    if record.expires <= now:
        raise Refused(
            "record-expired",
            "the list of etcd members that the signer sent expired at"
            f" {codec.format_time(record.expires)}",
            "run `keel mesh etcd tend` on the signer to send a new list, or wait up to five"
            " minutes for the etcd timer to do so",
        )


def _check_stage(record: ClusterRecord, cluster: Cluster, change_pending: bool) -> None:
    if record.formation in cluster.given_up:
        raise Refused(
            "record-given-up",
            "the signer's list of etcd members belongs to a cluster that the receiver has"
            " abandoned",
            SEE_STATUS,
        )
    formed = cluster.stage is Stage.FORMED
    if formed and record.formation != cluster.formation:
        raise Refused(
            "record-other-cluster",
            "the receiver is already in a different etcd cluster than the signer's list of etcd"
            " members describes",
            "only if the receiver should change to the other cluster, run `keel mesh leave` on the"
            " receiver, then join again with a new invite",
        )
    if cluster.stage is Stage.STARTING and record.formation != cluster.formation:
        raise Refused(
            "record-other-formation",
            "the receiver is starting a different etcd cluster, and has not abandoned that cluster",
            SEE_STATUS,
        )
    if record.epoch <= cluster.epoch:
        raise Refused(
            "record-not-newer",
            f"the signer's list of etcd members is outdated: it has version {record.epoch}, and"
            f" version {cluster.epoch} was already accepted",
            SEE_STATUS,
        )
    if formed and record.state is RecordState.NEW:
        raise Refused(
            "record-second-birth",
            "the signer's list of etcd members is for the first start of etcd, but the cluster"
            " already exists",
            SEE_STATUS,
        )
    if change_pending:
        raise Refused(
            "record-window",
            "a network change on the receiver is not confirmed yet",
            "wait up to two minutes until the change is confirmed or undone. The etcd timer"
            " retries automatically",
        )


@contextmanager
def rejected_as(rule: str, remedy: str = ASK_SIGNER) -> Iterator[None]:
    """Turn a rejected certificate, request or CRL into a refusal with this rule."""
    try:
        yield
    except PkiRejected as error:
        raise Refused(rule, error.summary(), remedy) from error


def _verify_and_parse(cls: type[T], kind: str, raw: bytes, roots: Sequence[x509.Certificate]) -> T:
    envelope = _decode(kind, raw)
    root = next((root for root in roots if is_signed_by(envelope, root)), None)
    if root is None:
        raise _bad_signature(
            kind,
            "the signature is not from a trusted root",
            "run `keel mesh etcd tend` on the signer and on the other member, so that both have the"
            " same root. If this error stays, run `keel mesh status` on both",
        )
    try:
        body = codec.loads(cls, envelope.payload, max_bytes=MAX_RECORD_BYTES)
    except BadValue as error:
        raise _malformed(kind, error.summary()) from error
    if body.mesh != certs.mesh_of(root):
        raise _other_mesh(kind, SEE_STATUS)
    signed_by = Generation(number=certs.generation_of(root), root=certs.fingerprint(root))
    match body:
        case SignerRecord() if signed_by not in body.generations:
            raise Refused(
                "holder-roots",
                "the announcement of the signer does not list the root that signed it",
                SEE_STATUS,
            )
        case ClusterRecord() if body.root != signed_by.root:
            raise Refused(
                "record-root",
                "the signer's list of etcd members names a different root than the root that"
                " signed it",
                ASK_SIGNER,
            )
    return body


def _malformed(kind: str, problem: str) -> Refused:
    return Refused(RULES[kind].malformed, f"{SUBJECTS[kind]} is malformed: {problem}", ASK_AGAIN)


def _bad_signature(kind: str, problem: str, remedy: str = ASK_AGAIN) -> Refused:
    return Refused(RULES[kind].signature, f"cannot verify {SUBJECTS[kind]}: {problem}", remedy)


def _other_mesh(kind: str, remedy: str) -> Refused:
    return Refused(RULES[kind].other_mesh, f"{SUBJECTS[kind]} is for another mesh", remedy)
