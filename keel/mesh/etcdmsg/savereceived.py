"""What the signer gave this member: asks for its grant, takes grants and cluster records.

(M1) What is taken is on disk in the order trust, CRL, holder, certificate: an interrupted taking is
     done again from the start.
(M2) A record is on disk before the cluster's stage names it.
"""

from __future__ import annotations

from collections.abc import Iterable

from cryptography import x509

from keel.errors import BadValue
from keel.mesh import etcdpki, etcdstate
from keel.mesh.channel.workerapi import WorkerRequest
from keel.mesh.etcdmsg import (
    KIND_ENROLMENT,
    KIND_GIVEN_UP,
    ClusterRecord,
    Enrolment,
    GivenUp,
    Grant,
)
from keel.mesh.etcdmsg.verifygrants import (
    CheckedGrant,
    CheckedRecord,
    GrantContext,
    RecordContext,
    check_grant,
    check_record,
)
from keel.mesh.etcdpki import bundle
from keel.mesh.etcdstate import (
    Cluster,
    Marker,
    Stage,
    Wanted,
    files,
    is_behind,
    signer,
    state_older,
)
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse
from keel.mesh.membership.addressing import address_of
from keel.mesh.membership.keypairs import SigningPair
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.types import EtcdMemberId, FormationId, MeshId, Nonce, Secret, SigningKey


def enrolment(host: Host, mesh: MeshId, pair: SigningPair, key: Secret) -> bytes:
    """This node's request for an intermediate for `key`, signed by its own; the same key every
    time until it was granted."""
    address = address_of(mesh, pair.public)
    body = Enrolment(
        mesh=mesh,
        address=address,
        ed25519=pair.public,
        csr=etcdpki.new_request(key, address),
        nonce=Nonce(host.random.bytes(16).hex()),
    )
    return dsse.encode(dsse.seal(KIND_ENROLMENT, body, pair))


def store_grant(host: Host, node: Node, grant: Grant, *, trusted: bool) -> CheckedGrant:
    """The grant on disk, once it is believed; Refused by verifygrants's rules. Hold the lock."""
    pinned = files.load_pinned(host)
    number, key = files.request_key(host)
    request = etcdpki.check_request(etcdpki.new_request(key, node.address))
    held = frozenset(bundle.fingerprints(files.load_roots(host)))
    checked = check_grant(
        grant,
        GrantContext(
            mesh=node.mesh,
            address=node.address,
            request_key=request.key,
            pinned=held or pinned,
            trusted=trusted,
            held=signer.obeyed_statement(State(host)),
        ),
        host.clock.now(),
    )
    if not held:  # later the record that decides changes them, and nothing else
        files.save_roots(host, checked.roots)
    crl = State(host).crl
    if crl is None or crl.number < checked.crl_number:
        files.save_crl(host, grant.crl)
    files.save_signer_statement(host, grant.holder)
    files.save_intermediate(host, number, checked.intermediate)
    return checked


def store_record(host: Host, node: Node, raw: bytes) -> CheckedRecord:
    """The record on disk and the stage `starting`, once it is believed; else Refused.
    Hold the lock."""
    cluster = files.load_cluster(host)
    checked = _checked(host, node, cluster, raw)
    if checked.again:
        if files.load_record(host) != raw:  # an older copy was put back since
            files.save_record(host, raw)
        return checked
    marker, wished = files.load_marker(host), wants_replacement(host, node.key)
    if cluster.stage is not Stage.FORMED and not wished and is_behind(cluster, marker):
        raise state_older()  # begun anew it would forget what its data has acknowledged
    if checked.holder.epoch > signer.held_epoch(State(host)):
        files.save_signer_statement(host, checked.record.holder)
    files.save_record(host, raw)
    record = checked.record
    # a place that never served is given up by itself; one that did, by its operator's word only
    gives_up = cluster.stage is not Stage.FORMED or wished
    replaced = record.replaces if gives_up else None
    files.save_cluster(host, _started(cluster, raw, replaced=replaced, marker=marker))
    return checked


def check_reset(host: Host, node: Node, raw: bytes) -> None:
    """Whether the signer's record lets this member leave its cluster for a new one; else
    Refused."""
    _checked(host, node, _without_cluster(files.load_cluster(host)), raw)


def begun_anew(cluster: Cluster, raw: bytes) -> Cluster:
    """cluster.json once the new cluster's data is here, by a record that was believed."""
    return _started(_without_cluster(cluster), raw)


def _started(
    cluster: Cluster,
    raw: bytes,
    *,
    replaced: EtcdMemberId | None = None,
    marker: Marker | None = None,
) -> Cluster:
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


def _without_cluster(cluster: Cluster) -> Cluster:
    return cluster if cluster.formation is None else etcdstate.give_up(cluster, cluster.formation)


def _checked(host: Host, node: Node, cluster: Cluster, raw: bytes) -> CheckedRecord:
    context = RecordContext(
        address=node.address,
        roots=files.load_roots(host),
        cluster=cluster,
        held=signer.obeyed_statement(State(host)),
        window_open=store.change_is_pending(host),
    )
    return check_record(raw, context, host.clock.now())


def wants_replacement(host: Host, key: SigningKey) -> bool:
    """Whether this node's operator asked for a new place in the cluster."""
    return etcdstate.entry_of(files.load_queue(host), Wanted.REPLACE, key) is not None


def give_up(host: Host, node: Node, formation: FormationId) -> bytes:
    """This node's signed word that it shall never start a formation whose leader it never saw, on
    disk before it is signed; Refused `formation-alive` when it saw one."""
    with store.locked(host, "the mesh"):
        cluster = files.load_cluster(host)
        if cluster.formation == formation:
            host.worker(WorkerRequest.HALT)
        files.save_cluster(host, etcdstate.give_up(cluster, formation))
    statement = GivenUp(
        mesh=node.mesh,
        formation=formation,
        ed25519=node.key,
        time=host.clock.now(),
        nonce=Nonce(host.random.bytes(16).hex()),
    )
    return dsse.encode(dsse.seal(KIND_GIVEN_UP, statement, node.identity.signing))


def current_record(state: State) -> ClusterRecord | None:
    """The newest record that was taken; it was believed then and may have expired since."""
    raw = state.raw_record
    if raw is None:
        return None
    return parse_record(raw)


def record_is_newest(host: Host, cluster: Cluster) -> bool:
    """Whether the record on disk is the one that cluster.json names, if it names one."""
    raw = files.load_record(host)
    if raw is None or cluster.record is None:
        return cluster.record is None
    return dsse.record_hash(dsse.decode(raw, max_bytes=len(raw))) == cluster.record


def is_of_old_root(raw: bytes, roots: Iterable[x509.Certificate]) -> bool:
    """Whether a record was signed by a root that is trusted no more: the signer sends another."""
    try:
        return parse_record(raw).root not in bundle.fingerprints(roots)
    except BadValue:
        return False


def parse_record(raw: bytes) -> ClusterRecord:
    """A record that was believed before, or that this node signed."""
    return dsse.reopen(ClusterRecord, raw)
