"""The signer's part of a bootstrap: at an admission, at its confirmation, and in the tend.

keel.mesh.etcd.cluster.bootstrap_plan makes the decisions. This module orders their effects.

Invariants:
* The members are probed before the lock is taken. The decision is made and logged under the lock,
  so two processes cannot both begin an attempt.
* (F1) Every record has a new epoch. The log with that epoch is on disk before the record is signed.
* Until the joiner has confirmed its join, no other member gets a record of its attempt.
* The tend stores a record on the signer before it sends the record to other members.
* (F2) The signer abandons an attempt only if its etcd never had a leader there. The signer stops
  etcd before it records the decision on disk.
"""

from collections.abc import Iterable, Mapping
from ipaddress import IPv6Address

from keel.formats import codec
from keel.mesh import etcdstate
from keel.mesh.channel import exchange, rpc
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.ca.health_probe import Answers, probe_capable
from keel.mesh.etcd.cluster import bootstrap_plan, member_list
from keel.mesh.etcd.cluster.bootstrap_plan import (
    AbandonBootstrap,
    BootstrapView,
    Candidate,
    NoBootstrap,
    StartBootstrap,
)
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcd.local.plan import until_change_confirmed, until_clock
from keel.mesh.etcdmsg import ClusterRecord, TakeRecord, TakeRecordAnswer, save_received
from keel.mesh.etcdmsg.signed_records import KIND_CLUSTER, new_record, seal_by_root
from keel.mesh.etcdpki import bundle, certs, crls
from keel.mesh.etcdpki.ledger import first_granted, live_grant
from keel.mesh.etcdstate import RecordState, Stage, bootstraps, files
from keel.mesh.etcdstate.bootstraps import BootstrapAttempt, BootstrapLog, BootstrapMember
from keel.mesh.etcdstate.signer import lost, signer_member, signer_of, why_no_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.invite_state import Claim
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.invite.token import EtcdHint
from keel.mesh.membership.members import Member, chain
from keel.mesh.node import clock_check, self_record, store, units
from keel.mesh.node.store import Node, others
from keel.ports import Host, Meanwhile
from keel.results.errors import Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId, FormationId, SigningKey

CLUSTER = "cluster"


def admit(host: Host, node: Node, claim: Claim) -> EtcdPart:
    """Return the etcd part of an admission: the grant and, for the third member, the record."""
    if claim.enrolment is None:
        return EtcdPart(state=EtcdHint.NONE)
    state = State(host, node)
    if state.authority is None:
        if (signer := signer_member(state)) is not None:
            note = f"the certificate for etcd comes from the signer, {signer.display}"
            return EtcdPart(state=EtcdHint.WAITING, holder=signer.key, note=note)
        if signer_of(state) is None and lost(state) is None:
            return EtcdPart(state=EtcdHint.NONE, note="the mesh has no root certificate for etcd")
        return EtcdPart(state=EtcdHint.NONE, note=why_no_signer(state))
    formed = state.bootstrap_log.formed is not None
    answers = {} if formed else probe_capable(State(host, node))
    leader = formed or bool(member_list.with_leader(host, node, answers))
    with store.locked_node(host) as node:
        grant = codec.dumps(signing.grant(host, node, claim.enrolment))
        joiner = BootstrapMember(address=claim.address, key=claim.ed25519)
        view = _view(State(host, node), answers, joiner=joiner, sees_leader=leader)
        return replace(_bootstrap_at_admission(host, node, view), holder=node.key, grant=grant)


def confirm_join(host: Host, key: SigningKey) -> None:
    """Log that a joiner has confirmed its join, so that the tend may start its attempt."""
    if State(host).authority is not None:
        with store.locked(host):
            host.save(
                host.paths.bootstrap_log, bootstraps.confirm(files.load_bootstrap_log(host), key)
            )
    units.trigger_tend(host)


def is_under_way(host: Host, removed: frozenset[SigningKey]) -> bool:
    """Whether this node's etcd is starting, or this node has a bootstrap to begin as the signer.

    A former signer keeps its log, whose cluster a reset may have replaced since.
    """
    if files.load_cluster(host).stage is Stage.STARTING:
        return True
    attempt = _not_begun(host, files.load_bootstrap_log(host), removed)
    return attempt is not None and State(host).authority is not None


def has_never_begun(host: Host) -> bool:
    """Whether the signer knows that no member has ever started etcd.

    A signer that is still catching up may have an empty log although the cluster exists.
    """
    return not files.load_bootstrap_log(host).formations and files.load_restored(host) is None


def _not_begun(
    host: Host, log: BootstrapLog, removed: frozenset[SigningKey]
) -> BootstrapAttempt | None:
    """Return the confirmed attempt, if this node is in it, and has no record of it yet."""
    state, attempt = State(host), bootstraps.under_way(log, removed)
    if attempt is None:
        return None
    record = save_received.current_record(state)
    if record and record.formation == attempt.formation:
        return None
    return attempt if any(member.key == state.node.key for member in attempt.members) else None


def bootstrap(state: State, start_own: Meanwhile) -> StepResult:
    """Begin, continue or abandon a bootstrap. A step of the tend.

    `start_own` starts this node's etcd.
    """
    host, node = state.host, state.node
    if state.bootstrap_log.formed is not None:
        return _result(())
    if clock_check.clock_is_off(host):
        return waits(until_clock(bootstrap_plan.BOOTSTRAP), is_open=True)
    if store.change_is_pending(host):
        return waits(until_change_confirmed(bootstrap_plan.BOOTSTRAP), is_open=True)
    with store.locked(host):
        log = _update_log(host, node)
        new = None if log.formed else _not_begun(host, log, frozenset(node.view.removed))
        record = None if new is None else _record_for(host, node, new)
    if record is not None:
        # A probe would only add a round trip. The first election is quick only if all three members
        # are running, so this node starts etcd while the record is being sent.
        return _result(_announce(host, node, record, others(node), start_own))
    return _result(()) if log.formed else _advance(host, node)


def _advance(host: Host, node: Node) -> StepResult:
    """Probe the members, and carry out the planner's decision."""
    answers = probe_capable(State(host, node))
    leader = bool(member_list.with_leader(host, node, answers))
    record = None
    with store.locked_node(host) as node:
        _note_formed_elsewhere(host, node, answers)
        view = _view(State(host, node), answers, sees_leader=leader)
        log, decision = view.log, bootstrap_plan.plan_bootstrap(view, host.clock.now())
        if isinstance(decision, StartBootstrap):
            log = _reserve(host, view, decision)
        attempt = bootstraps.under_way(log, view.removed)
        if attempt and not isinstance(decision, AbandonBootstrap):
            record = _record_for(host, node, attempt)
    if isinstance(decision, AbandonBootstrap):
        give_up(host, node, decision.formation)
        with store.locked(host):
            log = files.load_bootstrap_log(host)
            log = bootstraps.note_given_up(log, decision.formation, node.key)
            host.save(host.paths.bootstrap_log, log)
        return done(
            "abandoned the first start of etcd, because its other members were removed",
            is_open=True,
        )
    told: tuple[str, ...] = ()
    if record is not None:
        epoch = save_received.parse_record(record).epoch
        lacking = [m for m in answers if not answers[m].sees_leader and answers[m].epoch < epoch]
        told = _announce(host, node, record, lacking)
    if isinstance(decision, Waiting) and not told:
        return waits(decision, is_open=True)
    return _result(told)


def _note_formed_elsewhere(host: Host, node: Node, answers: Answers) -> None:
    """A signer that has taken over during an attempt has no etcd that could show the leader."""
    log = files.load_bootstrap_log(host)
    led = {(member.key, one.formation) for member, one in answers.items() if one.sees_leader}
    for attempt in log.formations:
        keys = {member.key for member in attempt.members}
        if node.key not in keys and any((key, attempt.formation) in led for key in keys):
            host.save(host.paths.bootstrap_log, bootstraps.note_leader(log, attempt))


def give_up(host: Host, node: Node, formation: FormationId) -> None:
    """Abandon a formation, so that this node never starts it (F2)."""
    with store.locked(host):
        cluster = files.load_cluster(host)
        if cluster.formation == formation:
            if cluster.stage is Stage.FORMED or local_status.had_leader(host, node.address):
                raise Refused(
                    "formation-alive",
                    "the first start of etcd cannot be abandoned, because etcd has already elected"
                    " a leader",
                    "no action is needed, because the cluster exists. `keel mesh etcd status` shows"
                    " its members",
                )
            host.overlay.stop()
        host.save(host.paths.etcd_cluster, etcdstate.give_up(cluster, formation))


def _result(names: tuple[str, ...]) -> StepResult:
    if names:
        return done(f"sent the etcd member list to {', '.join(sorted(names))}", is_open=True)
    return nothing("the first start of etcd is not due")


def candidates(state: State, answers: Answers) -> list[Candidate]:
    """Return the members that may be added to a cluster, in the order of their first grants.

    A member whose etcd has served before is left out: it needs `keel mesh etcd recover`.
    """
    node, ledger = state.node, state.ledger
    stages = {member.key: answer.stage for member, answer in answers.items()}
    stages[node.key] = state.cluster.stage
    ready = sorted(
        (granted, member.address, member.key, member.display)
        for member in node.view.members
        if (granted := first_granted(ledger, member.key)) is not None
        and live_grant(ledger, member.key) is not None
        and member.key not in node.blocked
        and member.capable
        and stages.get(member.key) is not Stage.FORMED
    )
    return [
        Candidate(name=name, member=BootstrapMember(address=at, key=key), answers=key in stages)
        for _, at, key, name in ready
    ]


def _view(
    state: State, answers: Answers, *, sees_leader: bool, joiner: BootstrapMember | None = None
) -> BootstrapView:
    host, node, cluster = state.host, state.node, state.cluster
    idle = {member.key for member, answer in answers.items() if answer.stage is Stage.IDLE}
    ready = [c for c in candidates(state, answers) if c.member.key in idle or not c.answers]
    marker = files.ask_marker(host)
    started = filter(None, (cluster.formation, marker.formation if marker else None))
    return BootstrapView(
        mesh=node.mesh,
        signer=BootstrapMember(address=node.address, key=node.key),
        log=_update_log(host, node),
        candidates=tuple(ready),
        joiner=joiner,
        signer_ready=state.intermediate is not None,
        sees_leader=sees_leader,
        change_pending=store.change_is_pending(host),
        removed=frozenset(node.view.removed),
        started_here=frozenset(started).difference(cluster.given_up),
    )


def _update_log(host: Host, node: Node) -> BootstrapLog:
    """Bring the log up to date with the roster and with this node's etcd.

    A member of the roster has confirmed its join. An attempt becomes the cluster once this node's
    etcd has had a leader in that attempt. A log from a dead signer's copy may lack the attempt in
    which this node's etcd is starting.
    """
    state = State(host)
    log = bootstraps.confirm(state.bootstrap_log, *(member.key for member in node.view.members))
    cluster, record = state.cluster, save_received.current_record(state)
    own = record if record and record.formation == cluster.formation and not log.formed else None
    if own and own.state is RecordState.NEW and cluster.stage is Stage.STARTING:
        log = _with_attempt_of(own, node, log)
    if log != state.bootstrap_log:
        host.save(host.paths.bootstrap_log, log)
    return note_formed(host, node, own) if own and cluster.stage is Stage.FORMED else log


def _with_attempt_of(record: ClusterRecord, node: Node, log: BootstrapLog) -> BootstrapLog:
    """Add the record's attempt, unless that would hide a later attempt, or a member."""
    keys = [*(member.key for member in node.view.members), *node.view.removed]
    attempt = _attempt_in(record, node, keys)
    is_newest = all(logged.reserved <= attempt.reserved for logged in log.formations)
    is_complete = len(attempt.members) == len(record.members)
    return bootstraps.note_attempt(log, attempt) if is_newest and is_complete else log


def note_formed(host: Host, node: Node, record: ClusterRecord) -> BootstrapLog:
    """Log the record's cluster as formed, even if a restored log names an earlier cluster.

    A cluster that has kept running without knowing of a reset has the higher epoch, so the reset
    does not end that cluster (keel.mesh.etcd.cluster.reset_record). Its signer keeps its log
    unchanged.
    """
    log, own = files.load_bootstrap_log(host), files.load_cluster(host)
    if log.formed:
        known = any(attempt.formation == record.formation for attempt in log.formations)
        has_gone_on = own.formation == log.formed and own.epoch > record.epoch
        is_older = record.issued <= bootstraps.attempt_of(log, log.formed).reserved
        if known or has_gone_on or is_older:
            return log
    formed = _attempt_in(record, node, [member.key for member in node.view.members])
    log = bootstraps.note_leader(log, formed)
    host.save(host.paths.bootstrap_log, log)
    return log


def _attempt_in(record: ClusterRecord, node: Node, keys: Iterable[SigningKey]) -> BootstrapAttempt:
    """Return the record's attempt, with those of its members that have one of these keys."""
    known = (BootstrapMember(address=node.roster.founding.address_of(k), key=k) for k in keys)
    return BootstrapAttempt(
        formation=record.formation,
        nonce=record.nonce,
        members=tuple(member for member in known if member.address in record.members),
        cluster_id=record.cluster_id,
        reserved=record.issued,
        expires=record.expires,
        confirmed=True,
    )


def _reserve(host: Host, view: BootstrapView, start: StartBootstrap) -> BootstrapLog:
    formation = FormationId(host.random.bytes(8).hex())
    nonce = host.nonce()
    log = bootstrap_plan.reserve(
        view, start, formation=formation, nonce=nonce, now=host.clock.now()
    )
    host.save(host.paths.bootstrap_log, log)
    return log


def _bootstrap_at_admission(host: Host, node: Node, view: BootstrapView) -> EtcdPart:
    match decision := bootstrap_plan.plan_bootstrap(view, host.clock.now()):
        case StartBootstrap():
            attempt = _reserve(host, view, decision).formations[-1]
            if view.joiner in attempt.members:
                record = sign(host, node, RecordState.NEW, formation=attempt.formation)
                return EtcdPart(state=EtcdHint.FORMS, cluster_record=record)
            note = "three earlier members start the etcd cluster first"
        case Waiting():
            note = decision.text
        case NoBootstrap():
            note = decision.why
        case AbandonBootstrap():
            note = "the signer must first abandon an earlier attempt to start etcd"
    return EtcdPart(state=EtcdHint.RUNNING if view.log.formed else EtcdHint.WAITING, note=note)


def sign(
    host: Host,
    node: Node,
    state: RecordState,
    *,
    formation: FormationId | None = None,
    members: tuple[IPv6Address, ...] | None = None,
    replaces: EtcdMemberId | None = None,
) -> bytes:
    """Sign a cluster record with the next epoch (F1). The caller holds the lock.

    By default the record names the formed cluster and its first members.
    """
    log = replace(files.load_bootstrap_log(host), epoch=files.load_bootstrap_log(host).epoch + 1)
    attempt = bootstraps.attempt_of(log, formation or log.formed)
    host.save(host.paths.bootstrap_log, log)
    authority = signing.require_signer(host)
    roots = bundle.from_der(signing.trusted_ders(host, authority))
    record = new_record(
        attempt,
        mesh=node.mesh,
        epoch=log.epoch,
        nonce=attempt.nonce,
        state=state,
        members=members or tuple(member.address for member in attempt.members),
        root=certs.fingerprint(authority.certificate),
        crl_number=crls.read_crl(files.load_crl(host) or b"", roots).number,
        holder=files.load_statement_envelope(host) or b"",
        now=host.clock.now().replace(microsecond=0),
        replaces=replaces,
    )
    return seal_by_root(KIND_CLUSTER, record, authority)


def _record_for(host: Host, node: Node, attempt: BootstrapAttempt) -> bytes:
    """Store and return an unexpired record of the attempt. Sign a new record if necessary."""
    state = State(host)
    record = save_received.current_record(state)
    raw = state.raw_record
    valid = record and record.formation == attempt.formation and record.expires > host.clock.now()
    if raw is None or not valid:
        raw = sign(host, node, RecordState.NEW, formation=attempt.formation)
    # An unchanged record is stored too: keel may have been killed before it wrote the stage.
    save_received.store_record(host, node, raw)
    return raw


def send(
    host: Host, node: Node, records: Mapping[Member, TakeRecord], meanwhile: Meanwhile | None = None
) -> tuple[str, ...]:
    """Send each member its record, and return the names of the members that accepted."""
    replies = rpc.call_all(host, node, records, CLUSTER, TakeRecordAnswer, meanwhile=meanwhile)
    return tuple(member.display for member in rpc.bodies(replies))


def _announce(
    host: Host, node: Node, record: bytes, to: Iterable[Member], meanwhile: Meanwhile | None = None
) -> tuple[str, ...]:
    """Send a record to the members in `to` that the record lists.

    The message includes the roster records of all listed members, which a receiver may lack.
    """
    listed = save_received.parse_record(record).members
    introductions: list[bytes] = []
    for member in node.view.members:
        if member.address in listed:
            introductions += chain(node.roster, member.key)
            if newest := self_record.newest_of(node, member.key):
                introductions.append(newest)
    message = TakeRecord(record=record, introductions=exchange.batch(dict.fromkeys(introductions)))
    return send(host, node, {m: message for m in to if m.address in listed}, meanwhile)
