"""`keel mesh etcd form`: asks every member, then executes what formplan decides.

It reserves, makes the root and enrols; the bootstrap itself is left to a tend. Typed again, it goes
on from whatever it finds. While this node's own reservation exists, its root is provisional: it is
moved aside if another node's root has won.
"""

from collections.abc import Iterable, Mapping, Sequence

from keel.errors import KeelError, LockHeld, PeerError, Refused
from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.messages import Answered
from keel.mesh.etcd.ca import enrol, health_probe, signing
from keel.mesh.etcd.cluster import member_list
from keel.mesh.etcd.form import form_plan, measure, preflight
from keel.mesh.etcd.form.form_plan import Action, FormView, Peer
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, ProbeAnswer, TakeGrant, formmessages
from keel.mesh.etcdmsg.formmessages import RESERVE, EnrolledAnswer, Reserve, ReserveAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import Ledger, first_granted, granted_to
from keel.mesh.etcdstate import Stage, Wanted, files, reservationfile, signer
from keel.mesh.etcdstate.bootstraps import current_attempt
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, find
from keel.mesh.node import clock_check, removed, self_record, spec_file, store, units
from keel.mesh.node.store import Node, others
from keel.mesh.reconcile import tend
from keel.mesh.wireguard.wgconf import FULL_PACKET
from keel.outcome import Done, Incomplete, Plan, Result
from keel.ports import Host
from keel.record_types import replace
from keel.types import SigningKey

ROOT_FILES = ("intermediate", "leaf", "trust.pem", "crl.der", "holder", "grants.jsonl", "roots")
"""What depends on a root. `roots` is moved last, so that an interrupted move is taken up again."""


def preview(
    host: Host, *, without: Sequence[str] = ()
) -> tuple[Plan | Refused, tuple[preflight.Check, ...]]:
    """What a dry run shows: the plan or the refusal, and the checks either way."""
    view, by_name = _observe(host, without)
    capable = [by_name[peer.name] for peer in view.peers if form_plan.is_capable(peer)]
    silent = [preflight.no_answer(peer.name, peer.why) for peer in form_plan.silent(view)]
    checks = (*measure.examine(host, spec_file.load(host), store.require(host), capable), *silent)
    try:
        return form_plan.decide(view), checks
    except Refused as refusal:
        return refusal, checks


def form(host: Host, *, without: Sequence[str] = ()) -> Done[Plan] | Incomplete[Plan]:
    """Form the cluster, or enrol the members that it lacks. The plan returned says who waits."""
    with store.between_passes(host):
        outcome = _prepare(host, without)
    if isinstance(outcome, Incomplete):
        return outcome
    try:
        results = tend.tend(host)
    except LockHeld:
        return outcome  # a pass that was kicked meanwhile does the same
    texts = tuple(step.text for step in results if step.result is Result.DONE)
    return replace(outcome, changed=(*outcome.changed, *texts))


def _prepare(host: Host, without: Sequence[str]) -> Done[Plan] | Incomplete[Plan]:
    view, by_name = _observe(host, without)
    node = store.require(host)
    try:
        plan = form_plan.decide(view)
    except Refused as refusal:
        if refusal.rule == "form-lost":
            _set_root_aside(host)
        raise
    due = {
        action: [step.subject for step in plan.steps if step.action == action] for action in Action
    }
    changed: list[str] = []

    def note(text: str) -> None:
        host.console.say(f"etcd: {text}")
        changed.append(text)

    if due[Action.RESERVE]:
        _reserve(host, node, due[Action.RESERVE], by_name)
        note(f"reserved {', '.join(due[Action.RESERVE])}")
    if due[Action.MAKE_ROOT]:
        _make_root(host)
        note("etcd/root g1 created")
    if due[Action.GRANT_SELF]:
        enrol.grant_self(host, store.require(host))
        note("this node has its own certificate")
    failed = _enrol(host, [by_name[name] for name in due[Action.ENROL]])
    if enrolled := [name for name in due[Action.ENROL] if name not in failed]:
        note(f"enrolled {', '.join(enrolled)}")
    remaining = Plan(waiting=plan.waiting)
    if failed:
        missing = tuple(f"{name}: {error.text}" for name, error in failed.items())
        remedy = "run `keel mesh etcd form` again; it goes on where it stopped"
        return Incomplete(value=remaining, missing=missing, remedy=remedy)
    reserved = [by_name[name] for name in due[Action.RESERVE] if name in by_name]
    _release(host, node, reserved, finished=True)
    return Done(value=remaining, changed=tuple(changed))


def _reserve(host: Host, node: Node, names: Sequence[str], by_name: Mapping[str, Member]) -> None:
    """Reserve one member after another; the first refusal releases all."""
    asked: list[Member] = []
    for name in names:
        host.console.waiting(f"reserving {name}")
        try:
            if name in by_name:
                asked.append(by_name[name])  # also when only its answer is lost
                rpc.call(host, node, by_name[name], RESERVE, Reserve(), ReserveAnswer)
            else:
                with store.locked(host):
                    reservationfile.reserve(host, spec_file.load(host), node, node.key)
        except (Refused, PeerError) as error:
            _release(host, node, asked, finished=False)
            if isinstance(error, PeerError) and error.reason in ("unreachable", "timeout"):
                raise Refused(
                    "form-silent",
                    error.summary(),
                    f"bring {name} back, or form without it: add --without {name}",
                ) from error
            rule = error.rule if isinstance(error, Refused) else error.reason
            raise Refused(rule, f"{name}: {error.text}", error.remedy()) from error


def _release(host: Host, node: Node, reserved: Iterable[Member], *, finished: bool) -> None:
    """A member that misses this is free after ten minutes. This node's own reservation stays while
    its root is provisional."""
    asked = dict.fromkeys(reserved, Reserve(release=True))
    rpc.call_all(host, node, asked, RESERVE, ReserveAnswer, timeout_seconds=PROBE_SECONDS)
    if finished or State(host).authority is None:
        with store.locked(host):
            reservationfile.release(host, node.key)


def _make_root(host: Host) -> None:
    """Renew this node's reservation under the same lock. The reservation may have expired while
    this command was suspended, and another node may have made a root since."""
    with store.locked_node(host) as node:
        reservationfile.reserve(host, spec_file.load(host), node, node.key)
        signing.publish_first_root(host)
    units.kick_sync(host)


def _set_root_aside(host: Host) -> None:
    with store.locked_node(host) as node:
        stamp = host.clock.now().strftime("%Y%m%dT%H%M%SZ")
        directory = host.paths.left / f"{node.mesh}-etcd-{stamp}"
        host.files.make_dir(directory)
        for name in ROOT_FILES:
            if host.files.exists(host.paths.etcd / name):
                host.files.rename(host.paths.etcd / name, directory / name)
        reservationfile.release(host, node.key)
    host.console.say(f"etcd: moved this node's unused root to {directory}")


def _enrol(host: Host, members: Sequence[Member]) -> dict[str, KeelError]:
    """Fetch each member's request and send back its grant. Returns the failures by name."""
    if not members:
        return {}
    node, asked = store.require(host), dict.fromkeys(members, Ask())
    host.console.waiting(f"enrolling {', '.join(member.display for member in members)}")
    replies = rpc.call_all(host, node, asked, formmessages.ENROLMENT, formmessages.EnrolmentAnswer)
    failed = {m.display: reply for m, reply in replies.items() if isinstance(reply, KeelError)}
    grants: dict[Member, TakeGrant] = {}
    for member, request in rpc.bodies(replies).items():
        try:
            with store.locked(host):
                current, _ = store.merge_locked(host, store.require(host), (request.record,))
                grants[member] = TakeGrant(grant=signing.grant(host, current, request.enrolment))
        except KeelError as error:
            failed[member.display] = error
    answers = rpc.call_all(host, node, grants, formmessages.ENROLLED, EnrolledAnswer)
    return failed | {m.display: got for m, got in answers.items() if isinstance(got, KeelError)}


def _observe(host: Host, without: Sequence[str]) -> tuple[FormView, Mapping[str, Member]]:
    """Probe the other members. Returns the planner's view, and the members by name."""
    node = store.require(host)
    removed.refuse_removed(host, node)
    clock_check.refuse_wrong_clock(host)
    left_out = frozenset(find(node.view, name).key for name in without)
    members = sorted(others(node), key=lambda member: member.display)
    if members:
        host.console.waiting(f"asking {', '.join(member.display for member in members)}")
    replies = dict(health_probe.ask(host, node, members))
    # a path that drops full packets may carry the probe, but none of the later steps
    answering = list(rpc.bodies(replies))
    full = broadcast.answered(broadcast.ping(host, node, answering, full=True)) if answering else ()
    suspects = [
        member
        for member, reply in replies.items()
        if member not in full
        and member.key not in left_out
        and (member in answering or broadcast.time_answered(reply) is None)
    ]
    for member in broadcast.small_only(host, node, suspects):
        why = f"it answers small messages, and full packets ({FULL_PACKET} bytes) do not pass"
        replies[member] = PeerError(member.display, "narrow", why)
    state = State(host, node)
    peers = tuple(_peer(state.ledger, member, replies[member]) for member in members)
    return _view(state, peers, left_out), {member.display: member for member in members}


def _peer(ledger: Ledger, member: Member, reply: Answered[ProbeAnswer] | KeelError) -> Peer:
    return Peer(
        name=member.display,
        key=member.key,
        address=member.address,
        capable=member.capable,
        has_self_record=member.self_record is not None,
        answer=reply.body if isinstance(reply, Answered) else None,
        why=reply.text if isinstance(reply, PeerError) else "no answer",
        granted=frozenset(line.serial for line in granted_to(ledger, member.key) if line.serial),
        granted_since=first_granted(ledger, member.key),
    )


def _view(state: State, peers: tuple[Peer, ...], without: frozenset[SigningKey]) -> FormView:
    host, node, authority = state.host, state.node, state.authority
    complete = files.load_crl(host) is not None and signer.is_published(host, node)
    root = certs.fingerprint(authority.certificate) if authority and complete else None
    reservation, unexpired = reservationfile.load(host), reservationfile.in_force(host)
    provisional = reservation is not None and reservation.by == node.key
    shared = any(peer.answer and peer.answer.root == root for peer in peers)
    log, stage, signs = state.bootstrap_log, state.cluster.stage, signer.signer_of(state)
    # etcd may have a leader that no tend has noted yet
    formed = stage is Stage.FORMED or (stage is Stage.STARTING and local_status.sees_leader(host))
    listed = member_list.MemberList()
    if formed:
        listed = member_list.best_known(host, local_status.ask_local(host, listing=True).status, ())
    return FormView(
        name=node.name,
        key=node.key,
        address=node.address,
        capable=self_record.is_capable(host, state.spec),
        change_pending=store.change_is_pending(host),
        root=root,
        trusts_a_root=bool(state.roots),
        established=root is not None and (shared or not provisional),
        granted=state.intermediate is not None,
        formations=frozenset(attempt.formation for attempt in log.formations),
        begun=stage is not Stage.IDLE or current_attempt(log, host.clock.now()) is not None,
        formed=formed,
        peers=peers,
        listed=frozenset(member_list.addresses(listed.members)),
        queued=frozenset(e.subject for e in state.queue.entries if e.what is Wanted.LEARNER),
        without=without,
        other_signer=node.name_of(signs) if signs and signs != node.key else None,
        reserved_for=node.name_of(unexpired.by) if unexpired and unexpired.by != node.key else None,
        lost=signer.lost_refusal(state),
    )
