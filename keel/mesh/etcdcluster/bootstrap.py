"""The signer's side of a bootstrap: at an admission, at its confirmation, and in the tend.

Rules:
(F1) Peers and the own etcd are asked before the lock is taken; what is decided is decided under
     it.
(F2) The log is on disk before a record that follows from it leaves.
(F3) Until a formation is confirmed, nobody but its joiner is given a record of it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from ipaddress import IPv6Address

from keel import codec
from keel.mesh.channel import exchange, rpc
from keel.mesh.etcdca import signing
from keel.mesh.etcdca.healthprobe import Answers, probe_capable
from keel.mesh.etcdcluster import bootstrapplan, memberlist
from keel.mesh.etcdcluster.bootstrapplan import (
    AbandonBootstrap,
    BootstrapView,
    Candidate,
    NoBootstrap,
    StartBootstrap,
)
from keel.mesh.etcdconf.localetcdplan import until_clock, until_window
from keel.mesh.etcdmsg import ClusterRecord, TakeRecord, TakeRecordAnswer, savereceived
from keel.mesh.etcdpki.ledger import first_granted, live_grant
from keel.mesh.etcdstate import RecordState, Stage, files
from keel.mesh.etcdstate.bootstraps import (
    BootstrapAttempt,
    BootstrapLog,
    BootstrapMember,
    attempt_of,
    confirm,
    next_epoch,
    note_given_up,
    note_leader,
    under_way,
)
from keel.mesh.etcdstate.signer import lost, signer_member, signer_of, why_none
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.invitestate import Claim
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.invite.token import EtcdHint
from keel.mesh.membership.members import Member, chain
from keel.mesh.node import selfrecord, store
from keel.mesh.node.clockcheck import clock_is_off
from keel.mesh.node.store import Node, others
from keel.mesh.node.units import kick_tend
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Host, Meanwhile
from keel.types import Capability, EtcdMemberId, FormationId, Nonce, SigningKey

NAME = "birth"
CLUSTER = "cluster"
GIVE_UP = "give-up"
BOOTSTRAP = "the bootstrap of the cluster"


def give_etcd_part(host: Host, node: Node, claim: Claim) -> EtcdPart:
    """The etcd cluster's part of an admission: the grant, and at the third the first record. Into a
    cluster that is there the tend takes the joiner, once it has confirmed its join."""
    if claim.enrolment is None:
        return EtcdPart(state=EtcdHint.NONE)
    if State(host).authority is None:
        return _signer_is_elsewhere(host, node)
    formed = files.load_bootstrap_log(host).formed is not None
    answers = {} if formed else probe_capable(State(host, node))
    leader = formed or bool(memberlist.hearing(host, node, answers))
    with store.locked(host, "the mesh"):
        node = store.require(host)
        granted = signing.grant(host, node, claim.enrolment)
        joiner = BootstrapMember(address=claim.address, key=claim.ed25519)
        view = _view(host, node, answers, joiner=joiner, sees_leader=leader)
        hint, record, note = _bootstrap_at_admission(host, node, view)
    return EtcdPart(
        state=hint, holder=node.key, grant=codec.dumps(granted), cluster_record=record, note=note
    )


def joined(host: Host, key: SigningKey) -> None:
    """A joiner confirmed: its reservation becomes a formation, and the tend goes on with it."""
    if State(host).authority is not None:
        with store.locked(host, "the mesh"):
            files.save_bootstrap_log(host, confirm(files.load_bootstrap_log(host), key))
    kick_tend(host)


def is_open(host: Host, removed: frozenset[SigningKey]) -> bool:
    """Whether this node is in the middle of a bootstrap: it started, or has to begin one."""
    starts = files.load_cluster(host).stage is Stage.STARTING
    return starts or _not_begun(host, files.load_bootstrap_log(host), removed) is not None


def _not_begun(
    host: Host, log: BootstrapLog, removed: frozenset[SigningKey]
) -> BootstrapAttempt | None:
    """The confirmed formation of which this node has no record yet."""
    formation = under_way(log, removed)
    held = savereceived.current_record(State(host)) if formation else None
    begun = formation and held and held.formation == formation.formation
    return None if begun else formation


def bootstrap(state: State, start_own: Meanwhile) -> StepResult:
    """Bootstrap when it is time, and see to it that every member of a formation has its record, or
    that it is given up once it can have no leader. `start_own` starts this node's etcd."""
    host, node = state.host, state.node
    if state.bootstrap_log.formed is not None:
        return _told(())  # from then on the list is etcd's
    if clock_is_off(host):
        return waits(NAME, until_clock(BOOTSTRAP), is_open=True)
    if store.change_is_pending(host):
        return waits(NAME, until_window(BOOTSTRAP), is_open=True)
    with store.locked(host, "the mesh"):
        log = _bring_up(host, node)
        new = None if log.formed else _not_begun(host, log, frozenset(node.view.removed))
        record = None if new is None else _record_for(host, node, new)
    if record is not None:
        # The others wait for it, and to ask each before would only cost a round trip. No leader is
        # elected in a hurry before all three are there, so none is to wait for another's start.
        return _told(_tell(host, node, record, others(node), start_own))
    return _told(()) if log.formed else _go_on(host, node)


def _go_on(host: Host, node: Node) -> StepResult:
    """By what the members say now."""
    answers = probe_capable(State(host, node))
    leader = bool(memberlist.hearing(host, node, answers))
    record = None
    with store.locked(host, "the mesh"):
        node = store.require(host)
        view = _view(host, node, answers, sees_leader=leader)
        log, decided = view.log, bootstrapplan.plan_bootstrap(view, host.clock.now())
        if isinstance(decided, StartBootstrap):
            log = _reserve(host, view, decided)
        formation = under_way(log, view.removed)
        if formation and not isinstance(decided, AbandonBootstrap):
            record = _record_for(host, node, formation)
    if isinstance(decided, AbandonBootstrap):
        savereceived.give_up(host, node, decided.formation)
        with store.locked(host, "the mesh"):
            log = note_given_up(files.load_bootstrap_log(host), decided.formation, node.key)
            files.save_bootstrap_log(host, log)
        return done(NAME, "gave up a formation that could have no leader any more", is_open=True)
    told: tuple[str, ...] = ()
    if record is not None:
        epoch = savereceived.parse_record(record).epoch
        lacking = [m for m, one in answers.items() if not one.sees_leader and one.epoch < epoch]
        told = _tell(host, node, record, lacking)
    if isinstance(decided, Waiting) and not told:
        return waits(NAME, decided, is_open=True)
    return _told(told)


def _told(names: tuple[str, ...]) -> StepResult:
    """What came of the step, by who took a record in it."""
    if names:
        return done(NAME, f"told {', '.join(sorted(names))}", is_open=True)
    return nothing(NAME, "no bootstrap is due")


def ready(state: State, answers: Answers) -> tuple[Candidate, ...]:
    """Whom the signer may bring into a cluster, the earliest granted first: nobody with data that
    served, for which there is `keel mesh etcd recover --replace`."""
    node = state.node
    ledger = state.ledger
    stages = {member.key: answer.stage for member, answer in answers.items()}
    stages[node.key] = state.cluster.stage
    found = []
    for one in node.view.members:
        granted = first_granted(ledger, one.key)
        if (
            granted is not None
            and live_grant(ledger, one.key) is not None
            and one.key not in node.blocked
            and one.capability is Capability.ETCD
            and stages.get(one.key) is not Stage.FORMED
        ):
            found.append((granted, one.address, one))
    return tuple(
        Candidate(
            name=one.display,
            member=BootstrapMember(address=one.address, key=one.key),
            answers=one.key in stages,
        )
        for _, _, one in sorted(found, key=lambda each: each[:2])
    )


def _view(
    host: Host,
    node: Node,
    answers: Answers,
    *,
    sees_leader: bool,
    joiner: BootstrapMember | None = None,
) -> BootstrapView:
    """What the signer knows, as the planner takes it."""
    idle = {member.key for member, answer in answers.items() if answer.stage is Stage.IDLE}
    able = ready(State(host, node), answers)
    # what its own etcd took part in, by cluster.json and by the marker beside its data
    cluster, marker = files.load_cluster(host), files.load_marker(host)
    started = {cluster.formation, marker.formation if marker else None} - {None, *cluster.given_up}
    return BootstrapView(
        mesh=node.mesh,
        signer=BootstrapMember(address=node.address, key=node.key),
        log=_bring_up(host, node),
        candidates=tuple(one for one in able if one.member.key in idle or not one.answers),
        joiner=joiner,
        signer_ready=files.load_intermediate(host) is not None,
        sees_leader=sees_leader,
        window_open=store.change_is_pending(host),
        removed=frozenset(node.view.removed),
        started_here=frozenset(one for one in started if one),
    )


def _bring_up(host: Host, node: Node) -> BootstrapLog:
    """The log with what came since: who is in the roster has confirmed its join, and once this
    node's own etcd saw a leader its formation is the cluster."""
    held = files.load_bootstrap_log(host)
    log = confirm(held, *(member.key for member in node.view.members))
    if log != held:
        files.save_bootstrap_log(host, log)
    cluster, record = files.load_cluster(host), savereceived.current_record(State(host))
    if log.formed or cluster.stage is not Stage.FORMED or record is None:
        return log
    return note_formed(host, node, record) if record.formation == cluster.formation else log


def note_formed(host: Host, node: Node, record: ClusterRecord) -> BootstrapLog:
    """The cluster of this record is the cluster, also when an older copy of the log lacks it, or
    names one whose place it took."""
    log = files.load_bootstrap_log(host)
    if log.formed:
        known = any(one.formation == record.formation for one in log.formations)
        if known or record.issued <= attempt_of(log, log.formed).reserved:
            return log
    formed = BootstrapAttempt(
        formation=record.formation,
        nonce=record.nonce,
        members=tuple(
            BootstrapMember(address=one.address, key=one.key)
            for one in node.view.members
            if one.address in record.members
        ),
        cluster_id=record.cluster_id,
        reserved=record.issued,
        expires=record.expires,
        confirmed=True,
    )
    log = note_leader(log, formed)
    files.save_bootstrap_log(host, log)
    return log


def _reserve(host: Host, view: BootstrapView, decided: StartBootstrap) -> BootstrapLog:
    """A new formation, the last of the log."""
    log = bootstrapplan.reserve(
        view,
        decided,
        formation=FormationId(host.random.bytes(8).hex()),
        nonce=Nonce(host.random.bytes(16).hex()),
        now=host.clock.now(),
    )
    files.save_bootstrap_log(host, log)
    return log


def _bootstrap_at_admission(
    host: Host, node: Node, view: BootstrapView
) -> tuple[EtcdHint, bytes | None, str | None]:
    decided = bootstrapplan.plan_bootstrap(view, host.clock.now())
    match decided:
        case StartBootstrap():
            formation = _reserve(host, view, decided).formations[-1]
            if view.joiner not in formation.members:
                return EtcdHint.WAITING, None, "others were granted earlier and form first"
            return (
                EtcdHint.FORMS,
                sign(host, node, RecordState.NEW, formation=formation.formation),
                None,
            )
        case Waiting():
            return EtcdHint.WAITING, None, f"{decided.what}: {decided.why}"
        case NoBootstrap():
            hint = EtcdHint.RUNNING if view.log.formed else EtcdHint.WAITING
            return hint, None, decided.why
        case _:
            return EtcdHint.WAITING, None, "an earlier formation has to be given up first"


def _signer_is_elsewhere(host: Host, node: Node) -> EtcdPart:
    member = signer_member(State(host, node))
    if member is not None:
        note = f"{member.display} is the signer"
        return EtcdPart(state=EtcdHint.WAITING, holder=member.key, note=note)
    if signer_of(State(host, node)) is None and lost(State(host, node)) is None:
        return EtcdPart(state=EtcdHint.NONE, note="this mesh has no etcd root yet")
    return EtcdPart(state=EtcdHint.NONE, note=why_none(State(host, node)))


def sign(
    host: Host,
    node: Node,
    state: RecordState,
    *,
    formation: FormationId | None = None,
    members: tuple[IPv6Address, ...] | None = None,
    replaces: EtcdMemberId | None = None,
) -> bytes:
    """A record of that formation, or of the cluster, under the next epoch of the log (F2).
    `members`: those that etcd lists, when they are not the bootstrap's any more."""
    log = next_epoch(files.load_bootstrap_log(host))
    attempt = attempt_of(log, formation or log.formed)
    files.save_bootstrap_log(host, log)
    return signing.sign_record(
        host, node, attempt, epoch=log.epoch, state=state, members=members, replaces=replaces
    )


def _record_for(host: Host, node: Node, formation: BootstrapAttempt) -> bytes:
    """The record that its members are to have, taken by the signer itself first: the one it has,
    or a new one when that has expired."""
    held, raw = savereceived.current_record(State(host)), files.load_record(host)
    if (
        held is None
        or raw is None
        or held.formation != formation.formation
        or held.expires <= host.clock.now()
    ):
        raw = sign(host, node, RecordState.NEW, formation=formation.formation)
    # also the one it has: a kill may have come between the record and the stage that names it
    savereceived.store_record(host, node, raw)
    return raw


def send(
    host: Host,
    node: Node,
    messages: Mapping[Member, TakeRecord],
    meanwhile: Meanwhile | None = None,
) -> tuple[str, ...]:
    """Who took the record that is meant for it."""
    heard = rpc.call_all(host, node, messages, CLUSTER, TakeRecordAnswer, meanwhile=meanwhile)
    return tuple(member.display for member in rpc.bodies(heard))


def _tell(
    host: Host,
    node: Node,
    record: bytes,
    members: Iterable[Member],
    meanwhile: Meanwhile | None = None,
) -> tuple[str, ...]:
    """Send it to those of these that it names, with what makes its members known to each other:
    admissions and self records."""
    listed = savereceived.parse_record(record).members
    found: dict[bytes, None] = {}
    for member in node.view.members:
        if member.address in listed:
            newest = selfrecord.newest_of(node, member.key)
            found |= dict.fromkeys(chain(node.roster, member.key))
            found |= {} if newest is None else {newest: None}
    message = TakeRecord(record=record, introductions=exchange.batch(found))
    lacking = [member for member in members if member.address in listed]
    return send(host, node, dict.fromkeys(lacking, message), meanwhile)
