"""Stores the grants and cluster records that this member receives from the signer.

Invariants:
* Nothing is stored before keel.mesh.etcdmsg.verify_grants has accepted it.
* Only the first grant sets the trusted roots. No grant replaces a valid revocation list with an
  older list.
* (W1) The intermediate certificate is the last file that a grant writes. If the write is
  interrupted, the node has no certificate yet, and stores the whole grant again.
* A cluster record is on disk before cluster.json refers to it.
* (W2) A cluster record makes a formed member discard its member ID and its data only if the
  operator has requested a replacement.
* The root that a token names restricts a first grant only if its sender is not trusted. The root
  may have been replaced since the token was made, also by this node itself.
"""

from collections.abc import Iterable

from cryptography import x509

from keel.mesh import etcdmsg, etcdpki, etcdstate
from keel.mesh.etcdmsg.verify_grants import CheckedGrant, CheckedRecord, check_grant, check_record
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdstate import Cluster, Marker, Stage, Wanted, files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import addressing, dsse
from keel.mesh.membership.key_pairs import SigningPair
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import BadValue
from keel.values.types import EtcdMemberId, MeshId, Secret, SigningKey


def enrolment(host: Host, mesh: MeshId, pair: SigningPair, key: Secret) -> bytes:
    """Return this node's signed request for an intermediate certificate for `key`."""
    address = addressing.address_of(mesh, pair.public)
    body = etcdmsg.Enrolment(
        mesh=mesh,
        address=address,
        ed25519=pair.public,
        csr=etcdpki.new_request(key, address),
        nonce=host.nonce(),
    )
    return dsse.encode(dsse.seal(etcdmsg.KIND_ENROLMENT, body, pair))


def store_grant(host: Host, node: Node, grant: etcdmsg.Grant, *, trusted: bool) -> CheckedGrant:
    """Verify and store a grant. The caller must hold the lock."""
    state = State(host)
    current = signer.current_statement(state)
    follows_nobody = current is None or current.ed25519 == node.key
    # The token's root may have been replaced since, so it restricts only an untrusted sender.
    pinned = frozenset() if trusted and follows_nobody else files.load_pinned(host)
    number, key = files.request_key(host)
    checked = check_grant(
        grant,
        host.clock.now(),
        mesh=node.mesh,
        address=node.address,
        member=node.key,
        key=etcdpki.check_request(etcdpki.new_request(key, node.address)).key,
        pinned=bundle.fingerprints(state.roots) or pinned,
        trusted=trusted,
        current=current,
    )
    if not state.roots:  # after the first grant, only the signing record changes the roots
        host.files.write(host.paths.etcd_trust, bundle.encode_bundle(checked.roots))
    crl = State(host).crl  # a new State verifies the CRL with the roots that were just written
    if crl is None or crl.number < checked.crl_number:
        host.files.write(host.paths.etcd_crl, grant.crl)
    host.files.write(host.paths.signer_statement, grant.holder)
    # This file must be written last (W1).
    host.files.write(host.paths.intermediate(number) / "cert.pem", certs.pem(checked.intermediate))
    return checked


def store_record(host: Host, node: Node, raw: bytes) -> CheckedRecord:
    """Verify and store a cluster record, then update cluster.json. The caller holds the lock."""
    state = State(host, node)
    cluster = state.cluster
    checked = verify(state, cluster, raw)
    if checked.again:
        if state.raw_record != raw:  # the file is missing, or is an older copy
            host.files.write(host.paths.etcd_record, raw)
        return checked
    marker = files.ask_marker(host)
    replacing = wants_replacement(host, node.key)
    formed = cluster.stage is Stage.FORMED
    is_added = cluster.stage is Stage.IDLE or (replacing and checked.record.replaces is not None)
    if is_added and marker is not None and _is_of_other_cluster(marker, checked.record):
        cluster = etcdstate.give_up(cluster, marker.formation)
    if not formed and not replacing and etcdstate.is_behind(cluster, marker):
        raise etcdstate.state_older()  # a fresh start would lose writes that etcd acknowledged
    if checked.statement.epoch > signer.signer_epoch(state):
        host.files.write(host.paths.signer_statement, checked.record.holder)
    host.files.write(host.paths.etcd_record, raw)
    # A formed member keeps its member ID unless the operator has asked for a replacement (W2).
    replaced = checked.record.replaces if replacing or not formed else None
    host.save(host.paths.etcd_cluster, apply_record(cluster, raw, replaced, marker))
    return checked


def _is_of_other_cluster(marker: Marker, record: etcdmsg.ClusterRecord) -> bool:
    """Whether the record is of a running cluster, and the data is from another cluster.

    After a restore of only keel's state or only the data, the state may not know that cluster.
    """
    return record.state is etcdstate.RecordState.EXISTING and marker.formation != record.formation


def apply_record(
    cluster: Cluster, raw: bytes, replaced: EtcdMemberId | None = None, marker: Marker | None = None
) -> Cluster:
    """Return the state of `cluster` after the verified record `raw` was accepted."""
    record = parse_record(raw)
    return etcdstate.start(
        cluster,
        formation=record.formation,
        nonce=record.nonce,
        record=dsse.record_hash(dsse.decode(raw, max_bytes=len(raw))),
        epoch=record.epoch,
        cluster_id=record.cluster_id,
        replaced=replaced,
        marker=marker,
    )


def without_cluster(cluster: Cluster) -> Cluster:
    """Return the state with its formation abandoned. A reset's record is applied to that state."""
    return cluster if cluster.formation is None else etcdstate.give_up(cluster, cluster.formation)


def verify(state: State, cluster: Cluster, raw: bytes) -> CheckedRecord:
    return check_record(
        raw,
        state.host.clock.now(),
        address=state.node.address,
        roots=state.roots,
        cluster=cluster,
        current=signer.current_statement(state),
        change_pending=store.change_is_pending(state.host),
    )


def wants_replacement(host: Host, key: SigningKey) -> bool:
    """Whether the operator asked for a new member ID for this node."""
    return etcdstate.entry_of(files.load_queue(host), Wanted.REPLACE, key) is not None


def current_record(state: State) -> etcdmsg.ClusterRecord | None:
    """Return the newest accepted cluster record, even if it has expired."""
    return None if state.raw_record is None else parse_record(state.raw_record)


def record_is_newest(host: Host, cluster: Cluster) -> bool:
    """Whether the record that cluster.json names is on disk. True if cluster.json names none."""
    raw = files.load_record(host)
    if raw is None or cluster.record is None:
        return cluster.record is None
    return dsse.record_hash(dsse.decode(raw, max_bytes=len(raw))) == cluster.record


def is_of_old_root(raw: bytes, roots: Iterable[x509.Certificate]) -> bool:
    """Whether the record names a root that is not one of the trusted `roots`."""
    try:
        return parse_record(raw).root not in bundle.fingerprints(roots)
    except BadValue:
        return False


def parse_record(raw: bytes) -> etcdmsg.ClusterRecord:
    """Parse a record without verifying it. Use this only for a record that is already trusted."""
    return dsse.reopen(etcdmsg.ClusterRecord, raw)
