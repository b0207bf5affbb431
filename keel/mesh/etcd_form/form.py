"""`keel mesh etcd form`: queries every member, then executes the plan of `form_plan`.

The command first reserves the members: a reserved member refuses the same command from any other
node (keel.mesh.etcdstate.reservation_file). The command then creates the root, issues the members'
certificates, and runs a pass of `keel mesh etcd tend`, which bootstraps the cluster. After an
interruption, the command continues from the state that it finds.

Invariants:
* The order is: reserve all members, create the root, issue certificates, release the members. No
  pass of the etcd timer runs on this node during these steps.
* (F1) This node renews its own reservation and creates the root without releasing the lock in
  between. If this node has accepted another root while the command was suspended, the renewal
  fails, and no second root is created.
* (F2) If one reservation fails, the command releases every member that it has asked. A member that
  misses the release is free again after ten minutes.
* (F3) Once the root exists, this node keeps its own reservation until all certificates are
  delivered. The root is provisional while that reservation exists and no other member trusts the
  root.
* (F4) Only a provisional root is moved aside, and only if a member trusts another root. The
  directory `roots` is moved last, so that the next run completes an interrupted move.
"""

from collections.abc import Iterable, Mapping, Sequence

from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.messages import Answered
from keel.mesh.etcd.ca import enrol, health_probe, signing
from keel.mesh.etcd.cluster import member_list
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcd_form import form_plan, measure, preflight
from keel.mesh.etcd_form.form_plan import Action, FormView, Peer
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, ProbeAnswer, TakeGrant, form_messages
from keel.mesh.etcdmsg.form_messages import RESERVE, EnrolledAnswer, Reserve, ReserveAnswer
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdpki.ledger import Ledger, first_granted, granted_to
from keel.mesh.etcdstate import Stage, Wanted, files, reservation_file, signer
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE, current_attempt
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, find, short_list
from keel.mesh.node import clock_check, removed, self_record, spec_file, store, units
from keel.mesh.node.store import Node, others
from keel.mesh.reconcile import tend
from keel.mesh.wireguard.wg_config import FULL_PACKET
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import KeelError, LockHeld, PeerError, Refused, after_change
from keel.results.outcome import Done, Incomplete, Plan, Result
from keel.values.record_types import replace
from keel.values.types import Fingerprint, SigningKey

ROOT_CREATED = "etcd/root g1 created"  # programs match this entry of `changed`
ROOT_FILES = ("intermediate", "leaf", "trust.pem", "crl.der", "holder", "grants.jsonl", "roots")
"""The files that depend on a root, in the order in which they are moved aside (F4)."""


def preview(
    host: Host, *, without: Sequence[str] = ()
) -> tuple[Plan | Refused, tuple[preflight.Check, ...]]:
    """Return the plan or the refusal for a dry run, and the preflight checks in both cases."""
    view, by_name = _observe(host, without)
    capable = [by_name[peer.name] for peer in view.peers if form_plan.is_capable(peer)]
    silent = [preflight.no_answer(peer.name, peer.why) for peer in form_plan.silent(view)]
    checks = (*measure.examine(host, spec_file.load(host), store.require(host), capable), *silent)
    try:
        return form_plan.decide(view), checks
    except Refused as refusal:
        return refusal, checks


def form(host: Host, *, without: Sequence[str] = ()) -> Done[Plan] | Incomplete[Plan]:
    """Form the cluster, or prepare the members that an existing cluster lacks.

    The returned plan has no steps. It lists the members that must wait.
    """
    with store.between_passes(host):
        outcome = _prepare(host, without)
    if isinstance(outcome, Incomplete):
        return outcome
    try:
        results = tend.tend(host)
    except LockHeld:
        return outcome  # another pass has started, and does the same work
    texts = tuple(step.text for step in results if step.result is Result.DONE)
    return replace(outcome, changed=(*outcome.changed, *texts))


def _prepare(host: Host, without: Sequence[str]) -> Done[Plan] | Incomplete[Plan]:
    view, by_name = _observe(host, without)
    node = store.require(host)
    try:
        plan = form_plan.decide(view)
    except Refused as refusal:
        if refusal.rule == rule_names.FORM_LOST:
            _set_root_aside(host)
        raise
    due = {
        action: [step.subject for step in plan.steps if step.action == action] for action in Action
    }
    changed: list[str] = []

    def note(text: str, *, entry: str | None = None) -> None:
        """Log a change. `entry` is its fixed form for programs, if there is one."""
        host.console.say(f"etcd: {text}")
        changed.append(entry or text)

    if due[Action.RESERVE]:
        _reserve(host, node, due[Action.RESERVE], by_name)
        note(f"reserved {', '.join(sorted(due[Action.RESERVE]))} for the new cluster")
    if due[Action.MAKE_ROOT]:
        _make_root(host)
        note("created etcd's root certificate; this node is the signer", entry=ROOT_CREATED)
    if due[Action.GRANT_SELF]:
        with after_change(changed=bool(changed)):
            enrol.grant_self(host, store.require(host))
        note("issued this node's intermediate certificate")
    failed = _enrol(host, [by_name[name] for name in due[Action.ENROL]])
    if enrolled := [name for name in due[Action.ENROL] if name not in failed]:
        note(f"issued an intermediate certificate to {', '.join(enrolled)}")
    remaining = Plan(waiting=plan.waiting)
    if failed:
        missing = tuple(f"{name}: {error.text}" for name, error in failed.items())
        remedy = "run `keel mesh etcd form` again to continue"
        return Incomplete(value=remaining, missing=missing, remedy=remedy)
    reserved = [by_name[name] for name in due[Action.RESERVE] if name in by_name]
    _release(host, node, reserved, finished=True)
    return Done(value=remaining, changed=tuple(changed))


def _reserve(host: Host, node: Node, names: Sequence[str], by_name: Mapping[str, Member]) -> None:
    """Reserve the members in the given order. After the first failure, release them all (F2)."""
    asked: list[Member] = []
    for done, name in enumerate(names):
        host.console.waiting(f"Reserving members: {done} of {len(names)} done, waiting for {name}")
        try:
            if name in by_name:
                asked.append(by_name[name])  # the request may succeed although its answer is lost
                rpc.call(host, node, by_name[name], RESERVE, Reserve(), ReserveAnswer)
            else:
                with store.locked(host):
                    reservation_file.reserve(host, spec_file.load(host), node, node.key)
        except (Refused, PeerError) as error:
            _release(host, node, asked, finished=False)
            summary = f"cannot form the cluster with {name}: {error.text}"
            if isinstance(error, PeerError) and error.reason in rule_names.NO_RESPONSE:
                remedy = f"run this command again when {name} responds"
                if len(names) > BOOTSTRAP_SIZE:
                    remedy += f". To form the cluster without {name}, add `--without {name}`"
                raise Refused("form-silent", summary, remedy) from error
            rule = error.rule if isinstance(error, Refused) else error.reason
            raise Refused(rule, summary, error.remedy()) from error


def _release(host: Host, node: Node, reserved: Iterable[Member], *, finished: bool) -> None:
    """Release the members. An unfinished run that has a root keeps this node reserved (F3)."""
    asked = dict.fromkeys(reserved, Reserve(release=True))
    rpc.call_all(host, node, asked, RESERVE, ReserveAnswer, timeout_seconds=PROBE_SECONDS)
    if finished or State(host).authority is None:
        with store.locked(host):
            reservation_file.release(host, node.key)


def _make_root(host: Host) -> None:
    """Renew this node's reservation, and create the root under the same lock (F1).

    The reservation may have expired while this command was suspended, and another node may have
    created a root since then.
    """
    with store.locked_node(host) as node:
        reservation_file.reserve(host, spec_file.load(host), node, node.key)
        signing.publish_first_root(host)
    units.trigger_sync(host)


def _set_root_aside(host: Host) -> None:
    with store.locked_node(host) as node:
        stamp = host.clock.now().strftime("%Y%m%dT%H%M%SZ")
        directory = host.paths.left / f"{node.mesh}-etcd-{stamp}"
        host.files.make_dir(directory)
        for name in ROOT_FILES:
            if host.files.exists(host.paths.etcd / name):
                host.files.rename(host.paths.etcd / name, directory / name)
        reservation_file.release(host, node.key)
    host.console.say(f"etcd: moved this node's unused root certificate to {directory}")


def _enrol(host: Host, members: Sequence[Member]) -> dict[str, KeelError]:
    """Fetch and sign each member's request, and send the certificate. Return the errors by name."""
    if not members:
        return {}
    node = store.require(host)
    asked = dict.fromkeys(members, Ask())
    host.console.waiting(f"Issuing certificates: waiting for {short_list(members)}")
    replies = rpc.call_all(
        host, node, asked, form_messages.ENROLMENT, form_messages.EnrolmentAnswer
    )
    failed = _errors(replies)
    grants: dict[Member, TakeGrant] = {}
    for member, request in rpc.bodies(replies).items():
        try:
            with store.locked(host):
                current, _ = store.merge_locked(host, store.require(host), (request.record,))
                grants[member] = TakeGrant(grant=signing.grant(host, current, request.enrolment))
        except KeelError as error:
            failed[member.display] = error
    answers = rpc.call_all(host, node, grants, form_messages.ENROLLED, EnrolledAnswer)
    return failed | _errors(answers)


def _errors(replies: Mapping[Member, object]) -> dict[str, KeelError]:
    return {
        member.display: reply for member, reply in replies.items() if isinstance(reply, KeelError)
    }


def _observe(host: Host, without: Sequence[str]) -> tuple[FormView, Mapping[str, Member]]:
    """Query the other members. Return the planner's view, and the members by name."""
    node = store.require(host)
    removed.refuse_removed(host, node)
    clock_check.refuse_wrong_clock(host)
    left_out = frozenset(find(node.view, name).key for name in without)
    members = sorted(others(node), key=lambda member: member.display)
    if members:
        host.console.waiting(f"Checking members: waiting for {short_list(members)}")
    replies = dict(health_probe.ask(host, node, members))
    # A path that drops full-size packets may carry this query, but none of the later messages.
    answering = list(rpc.bodies(replies))
    full = broadcast.answered(broadcast.ping(host, node, answering, full=True)) if answering else ()
    suspects = [
        member
        for member, reply in replies.items()
        if member not in full
        and member.key not in left_out
        and (member in answering or broadcast.time_answered(reply) is None)
    ]
    for member in broadcast.ping_again(host, node, suspects).small_only:
        why = f"small packets arrive, but full-size packets of {FULL_PACKET} bytes are lost"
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
        why=reply.text if isinstance(reply, PeerError) else "no response",
        granted=frozenset(line.serial for line in granted_to(ledger, member.key) if line.serial),
        granted_since=first_granted(ledger, member.key),
    )


def _with_signing_root(peer: Peer, state: State, root: Fingerprint | None) -> Peer:
    """During a rotation, a member may name the other one of the signer's two roots."""
    trusted = bundle.fingerprints(state.roots)
    if root is None or peer.answer is None or peer.answer.root not in trusted:
        return peer
    return replace(peer, answer=replace(peer.answer, root=root))


def _view(state: State, peers: tuple[Peer, ...], without: frozenset[SigningKey]) -> FormView:
    host = state.host
    node = state.node
    authority = state.authority
    complete = files.load_crl(host) is not None and signer.is_published(host, node)
    root = certs.fingerprint(authority.certificate) if authority else None
    reservation = reservation_file.load(host)
    unexpired = reservation_file.in_force(host)
    provisional = reservation is not None and reservation.by == node.key
    shared = any(peer.answer and peer.answer.root == root for peer in peers)
    log = state.bootstrap_log
    stage = state.cluster.stage
    signer_key = signer.signer_of(state)
    # etcd may have a leader that no pass has recorded yet.
    formed = stage is Stage.FORMED or (stage is Stage.STARTING and local_status.sees_leader(host))
    listed = member_list.MemberList()
    if formed:
        listed = member_list.best_known(host, local_status.ask_local(host, listing=True).status, ())
        peers = tuple(_with_signing_root(peer, state, root) for peer in peers)
    return FormView(
        name=node.name,
        key=node.key,
        address=node.address,
        capable=self_record.is_capable(host, state.spec),
        change_pending=store.change_is_pending(host),
        root=root if complete else None,
        root_incomplete=root is not None and not complete and provisional and not shared,
        trusts_a_root=bool(state.roots),
        established=root is not None and complete and (shared or not provisional),
        granted=state.intermediate is not None,
        formations=frozenset(attempt.formation for attempt in log.formations),
        begun=stage is not Stage.IDLE or current_attempt(log, host.clock.now()) is not None,
        formed=formed,
        peers=peers,
        listed=frozenset(member_list.addresses(listed.members)),
        queued=frozenset(e.subject for e in state.queue.entries if e.what is Wanted.LEARNER),
        without=without,
        other_signer=node.name_of(signer_key) if signer_key and signer_key != node.key else None,
        reserved_for=node.name_of(unexpired.by) if unexpired and unexpired.by != node.key else None,
        lost=signer.lost_refusal(state),
        etcd_version=host.machine.etcd_version(),
    )
