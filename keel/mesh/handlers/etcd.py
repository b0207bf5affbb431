"""The handlers of the channel's messages, except the join, the hello and the roster."""

from collections.abc import Mapping

from keel.formats import codec
from keel.mesh import etcdmsg
from keel.mesh.channel.handler_types import Handler, Request
from keel.mesh.channel.limits import SLOW, STARTS_PASS
from keel.mesh.channel.worker_api import MAX_ANSWER_BYTES, WorkerRequest
from keel.mesh.etcd.backup import snapshot_search
from keel.mesh.etcd.ca import enrol, revocation, signing, stale_signer
from keel.mesh.etcd.cluster import (
    add_learners,
    bootstrap,
    divergence,
    election_timeout,
    etcd_package,
    member_place,
    newcomer,
    reset_record,
    restart,
)
from keel.mesh.etcd.credentials import (
    client_port,
    programs as credentials,
    signing as credential_signing,
    turns,
)
from keel.mesh.etcd.credentials.refused_clients import RefusedAnswer
from keel.mesh.etcd.local import data_transfer, status as local_status
from keel.mesh.etcd.local.log_reports import AskLogEnd
from keel.mesh.etcd.rotation import kept_connections, member
from keel.mesh.etcd.signer import catch_up as signer_catch_up, move as signer_move
from keel.mesh.etcd_form import measure
from keel.mesh.etcdmsg import Ask, credential_messages, form_messages, save_received
from keel.mesh.etcdmsg.cluster_messages import LOG, AskReset, LogAnswer, ResetAnswer
from keel.mesh.etcdmsg.credential_messages import RevokeCredential, SignCredential
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, reservation_file
from keel.mesh.etcdstate.signer import serial_in_force, signer_epoch, signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.handlers import call_back, log_end
from keel.mesh.membership.records import (
    ALERT_LOG,
    CALL_BACK,
    COMMANDS,
    DATA_COPY,
    ELECTION,
    HEALTH,
    HISTORY,
    LOG_END,
    PACKAGE,
    PORT_CERTIFICATE,
    QUOTA,
    REACH,
    RECOVERY_FILE,
    RECOVERY_SEED,
    REFUSED_CLIENTS,
    REPLACEMENT,
    RESET,
    RESTART,
    ROTATION,
    ROTATION_PHASE,
    SERVICES,
    SETTINGS,
    SNAPSHOT_SEARCH,
    SOCKETS,
    TERMS,
    TYPED,
)
from keel.mesh.membership.trust_store import may_ask
from keel.mesh.monitoring.alerting import history, own_health
from keel.mesh.monitoring.alerting.command_log import AlertLog, TypedAnswer, alert_log
from keel.mesh.node import self_record, store, units
from keel.mesh.node.store import Node
from keel.mesh.reach import reach_exchange
from keel.mesh.reach.messages import AskReach
from keel.mesh.reconcile import service_copies, shared_settings
from keel.mesh.recovery import consent, files as recovery_files, seed_offer
from keel.mesh.wireguard.tunnel import merge_records
from keel.places.unit_names import FAST_TIMER
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused
from keel.values.types import SigningKey


def kinds() -> Mapping[str, Handler]:
    return {
        etcdmsg.PROBE: Handler(etcdmsg.Probe, _probe, only_reads=True),
        bootstrap.CLUSTER: Handler(etcdmsg.TakeRecord, _store_record, STARTS_PASS),
        enrol.ENROLL: Handler(etcdmsg.Enroll, _enroll, STARTS_PASS),
        enrol.GRANT: Handler(etcdmsg.TakeGrant, _store_grant, STARTS_PASS),
        stale_signer.TELL: Handler(
            etcdmsg.Tell, lambda req: signer_catch_up.own_evidence(req.host), only_reads=True
        ),
        RESTART: Handler(Ask, restart.answer),
        signer_move.HAND_OVER: Handler(signer_move.HandOver, signer_move.handle_hand_over),
        signer_move.SIGN_ON: Handler(signer_move.SignOn, signer_move.handle_sign_on, STARTS_PASS),
        credential_messages.SIGN: Handler(SignCredential, _credentials, STARTS_PASS),
        credential_messages.REVOKE: Handler(RevokeCredential, _credentials, STARTS_PASS),
        credential_messages.LIST: Handler(Ask, _credentials),
        credential_messages.HELD: Handler(Ask, lambda req: credentials.report_programs(req.host)),
        COMMANDS: Handler(Ask, lambda req: turns.answer(req.host)),
        PORT_CERTIFICATE: Handler(Ask, lambda req: client_port.report(req.host)),
        ROTATION: Handler(Ask, member.answer),
        ROTATION_PHASE: Handler(Ask, _rotation_phase),
        REFUSED_CLIENTS: Handler(Ask, _refused_clients),
        SOCKETS: Handler(Ask, lambda req: kept_connections.own_answer(req.host)),
        revocation.REVOKE: Handler(etcdmsg.Revoke, revocation.handle_revoke, STARTS_PASS),
        form_messages.RESERVE: Handler(form_messages.Reserve, _reserve),
        form_messages.ENROLMENT: Handler(Ask, _enrolment),
        form_messages.ENROLLED: Handler(etcdmsg.TakeGrant, _store_form_grant, STARTS_PASS),
        form_messages.REPORT: Handler(form_messages.Measure, measure.answer, SLOW),
        member_place.PLACE: Handler(etcdmsg.AskPlace, _queue_position, STARTS_PASS),
        member_place.REPLACE: Handler(etcdmsg.AskReplace, _replace, SLOW),
        LOG: Handler(Ask, _log, SLOW),
        LOG_END: Handler(AskLogEnd, log_end.answer, only_reads=True),
        TYPED: Handler(Ask, _typed),
        ALERT_LOG: Handler(Ask, _alert_log),
        HISTORY: Handler(Ask, history.answer),
        HEALTH: Handler(Ask, own_health.answer),
        PACKAGE: Handler(Ask, etcd_package.answer),
        ELECTION: Handler(Ask, election_timeout.answer),
        QUOTA: Handler(Ask, newcomer.answer_quota),
        DATA_COPY: Handler(Ask, data_transfer.answer),
        TERMS: Handler(Ask, divergence.answer_terms, SLOW),
        RESET: Handler(AskReset, _reset, SLOW),
        RECOVERY_FILE: Handler(recovery_files.AskPiece, recovery_files.answer, only_reads=True),
        RECOVERY_SEED: Handler(seed_offer.Offer, seed_offer.answer),
        REPLACEMENT: Handler(consent.AskReplacement, consent.answer, STARTS_PASS),
        REACH: Handler(AskReach, reach_exchange.answer, only_reads=True),
        CALL_BACK: Handler(call_back.CallBack, call_back.answer, only_reads=True),
        SETTINGS: Handler(Ask, shared_settings.answer),
        SERVICES: Handler(service_copies.AskServices, service_copies.answer, only_reads=True),
        SNAPSHOT_SEARCH: Handler(
            snapshot_search.Search, snapshot_search.answer, SLOW, only_reads=True
        ),
    }


def _credentials(request: Request) -> object:
    return credential_signing.answer(request.host, request.member, request.body)


def _probe(request: Request) -> etcdmsg.ProbeAnswer:
    """Report this node's view of the cluster, its certificates and the health of its etcd."""
    host = request.host
    node = request.node
    sender = request.member.key
    state = State(host)
    cluster = state.cluster
    roots = state.roots
    crl = state.crl
    health = local_status.health(host)
    return etcdmsg.ProbeAnswer(
        capability=self_record.own_capability(host, request.spec),
        confirmed=not host.files.exists(host.paths.pending_join(node.mesh)),
        window_open=store.change_is_pending(host),
        stage=cluster.stage,
        epoch=cluster.epoch if save_received.record_is_newest(host, cluster) else 0,
        holder_epoch=signer_epoch(state),
        crl_number=crl.number if crl else 0,
        sees_leader=health is not None and bool(health.leader),
        formation=cluster.formation,
        cluster_id=cluster.cluster_id,
        root=certs.fingerprint(roots[0]) if roots else None,
        intermediate=serial_in_force(state),
        given_up=cluster.given_up,
        newest_of_you=self_record.newest_of(node, sender) if request.body.of_me else None,
        trusts_you=may_ask(node.trust, sender),
        # The start guard counts no voters, and must not wait for a quorum that lacks its member.
        etcd=health if request.body.of_me else local_status.retested(host, health),
        replacing=save_received.wants_replacement(host, node.key),
    )


def _store_record(request: Request) -> etcdmsg.TakeRecordAnswer:
    """Store the signer's cluster record. The next tend starts etcd with it."""
    host = request.host
    body = request.body
    if body.introductions:
        merge_records(host, request.spec, body.introductions, request.member.key)
    with store.locked(host):
        checked = save_received.store_record(host, request.node, body.record)
        cluster = files.load_cluster(host)
    if checked.again:  # A pass already works on this record, unless that pass was killed.
        host.units.start(FAST_TIMER, block=False)
    else:
        units.trigger_tend(host)
    return etcdmsg.TakeRecordAnswer(stage=cluster.stage, epoch=cluster.epoch)


def _enroll(request: Request) -> etcdmsg.EnrollAnswer:
    """Grant a member's certificate request. With three members, the next tend bootstraps."""
    host = request.host
    body = request.body
    with store.locked(host):
        node, merged = store.merge_into(host, request.node, body.admissions)
        lines = len(files.load_ledger(host).lines)
        granted = signing.grant(host, node, body.enrolment)
        is_new = len(files.load_ledger(host).lines) > lines
    if merged.added:  # A relayed request may introduce a new member, which needs a peer.
        units.trigger_sync(host)
    # The signer's own tend repeats a relayed request while the new member is offline.
    if is_new or request.member.key != node.key:
        units.trigger_tend(host)
    return etcdmsg.EnrollAnswer(grant=granted)


def _store_grant(request: Request) -> etcdmsg.TakeGrantAnswer:
    """Store the grant that the inviter fetched from the signer."""
    reply = enrol.accept_grant(request.host, request.node, request.body.grant, request.member.key)
    units.trigger_tend(request.host)
    return reply


def _queue_position(request: Request) -> etcdmsg.PlaceAnswer:
    """Return the sender's position in the learner queue. A tend assigns a missing position."""
    signing.require_authority(request.host)
    position = add_learners.queue_position(request.host, request.member.key)
    if position.cluster and position.place is None:
        units.trigger_tend(request.host)
    return position


def _log(request: Request) -> LogAnswer:
    """Report the end of this member's raft log.

    This reads all of etcd's data, so it is refused while the cluster has a leader.
    """
    if local_status.sees_leader(request.host):
        raise Refused(
            rule_names.RESET_HAS_LEADER,
            "etcd has a leader, so the cluster needs no reset",
            "do not reset the cluster. Run `keel mesh status`, and follow its hints for the"
            " members that are down",
        )
    reply = request.host.worker(WorkerRequest.LOG)
    return codec.loads(LogAnswer, reply, max_bytes=MAX_ANSWER_BYTES)


def _reset(request: Request) -> ResetAnswer:
    signer_catch_up.before_reset(request.host, request.node)
    return reset_record.answer(request)


def _typed(request: Request) -> TypedAnswer:
    """Return the commands that were run on this node. Only the worker can read the journal."""
    reply = request.host.worker(WorkerRequest.TYPED)
    return codec.loads(TypedAnswer, reply, max_bytes=MAX_ANSWER_BYTES)


def _alert_log(request: Request) -> AlertLog:
    return alert_log(request.host)


def _rotation_phase(request: Request) -> object:
    from keel.mesh.etcd.rotation import overview  # most meshes never need it

    signing.require_authority(request.host)
    return overview.answer(request.host)


def _refused_clients(request: Request) -> RefusedAnswer:
    """Return the clients that etcd has refused. Only the worker can read the journal."""
    reply = request.host.worker(WorkerRequest.REFUSED_CLIENTS)
    return codec.loads(RefusedAnswer, reply, max_bytes=MAX_ANSWER_BYTES)


def _replace(request: Request) -> etcdmsg.ReplaceAnswer:
    dry_run = request.body.dry_run
    return add_learners.replace_member(request.host, request.node, request.member, dry_run=dry_run)


def _reserve(request: Request) -> form_messages.ReserveAnswer:
    """Reserve this member for the sender's `keel mesh etcd form`, or release the reservation."""
    host = request.host
    key = request.member.key
    with store.locked(host):
        if request.body.release:
            reservation_file.release(host, key)
            return form_messages.ReserveAnswer()
        reservation = reservation_file.reserve(host, request.spec, store.require(host), key)
    return form_messages.ReserveAnswer(until=reservation.until)


def _enrolment(request: Request) -> form_messages.EnrolmentAnswer:
    """Return a certificate request and the self record. The sender's copy may be outdated."""
    host = request.host
    with store.locked(host):
        node = self_record.refresh(host, request.spec, store.require(host))
        _authorize_form(host, node, request.member.key)
        raw = enrol.enrolment(host, node)
    return form_messages.EnrolmentAnswer(enrolment=raw, record=self_record.newest(node) or b"")


def _store_form_grant(request: Request) -> form_messages.EnrolledAnswer:
    """Store the grant of `keel mesh etcd form`, which may bring this member's first root."""
    host = request.host
    with store.locked_node(host) as node:
        _authorize_form(host, node, request.member.key)
        checked = save_received.store_grant(host, node, request.body.grant, trusted=True)
    units.trigger_tend(host)
    return form_messages.EnrolledAnswer(root=certs.fingerprint(checked.roots[0]))


def _authorize_form(host: Host, node: Node, sender: SigningKey) -> None:
    """The sender must be a trust root. It must also be the signer, or hold the reservation."""
    sender_name = node.name_of(sender)
    if not may_ask(node.trust, sender):
        raise Refused(
            "form-not-obeyed",
            f"{sender_name} is not a trust root of {node.name}",
            f"run `keel mesh trust add --root {sender_name}` on {node.name}",
        )
    reservation = reservation_file.in_force(host)
    if signer_of(State(host, node)) != sender and (reservation is None or reservation.by != sender):
        raise Refused(
            "form-not-reserved",
            f"{node.name} is not expecting {sender_name} to form the cluster. `keel mesh etcd"
            " form` may have been interrupted, or may have taken too long",
            f"run `keel mesh etcd form` on {sender_name} again",
        )
