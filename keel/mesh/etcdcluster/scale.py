"""The signer's side of growing: the tend's step `membership`, and new places for members that lost
their data.

Rules:
(G1) Peers and etcd are asked before the lock is taken; it is never held across a change of etcd's.
(G2) Whose ID is about to go is on disk before etcd is asked.
(G3) One step, then look again: every pass goes on from whatever it finds.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from ipaddress import IPv6Address

from msgspec import Struct
from msgspec.structs import replace

from keel.errors import Refused
from keel.mesh.etcdca import signing
from keel.mesh.etcdca.healthprobe import Answers, probe_capable
from keel.mesh.etcdcluster import bootstrap, clusterrecord, memberlist, quorumpolicy, scaleplan
from keel.mesh.etcdcluster.memberlist import MemberList, NoQuorum, endpoints
from keel.mesh.etcdcluster.quorumpolicy import ClusterMember, QuorumImpact
from keel.mesh.etcdcluster.scaleplan import AddLearner, Change, Promote, ScaleView, TakeOut
from keel.mesh.etcdconf.localetcdplan import until_clock, until_window
from keel.mesh.etcdmsg import PlaceAnswer, ReplaceAnswer
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import Wanted, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import selfrecord, store
from keel.mesh.node.clockcheck import refuse_wrong_clock
from keel.mesh.node.removed import refuse_removed
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend
from keel.outcome import Plan, StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.ports.etcd import EtcdMember
from keel.ports.etcderrors import NAMELESS
from keel.ports.etcdids import id_text
from keel.types import Capability, EtcdMemberId, SigningKey

NAME = "membership"
GROWTH = "the cluster's growth"
MAX_STEPS = 8
"""Far more than one pass takes: add, look, look, promote, and the next in line."""
LOOK_SECONDS = 1.0
"""Between the two looks at a learner: some round trips of raft's."""
STARTS_SOON = timedelta(minutes=10)
"""So long after its admission the signer looks every few seconds for a learner that starts."""
AT_NEXT_LOOK = "the signer's next pass sees to it"


class ClusterSnapshot(Struct, frozen=True, kw_only=True):
    """etcd's list, what the members said, and both as the planner takes them."""

    etcd: MemberList
    answers: Answers
    view: ScaleView

    @property
    def listed(self) -> tuple[EtcdMember, ...]:
        return self.etcd.members


def take_snapshot(state: State) -> ClusterSnapshot | Waiting:
    """Ask everybody, read etcd's list, and note what is new of its learner."""
    host, node = state.host, state.node
    answers = probe_capable(state)
    found = memberlist.read_list(host, endpoints(answers))
    if isinstance(found, NoQuorum):
        return Waiting(what=GROWTH, waiting_for="the cluster's leader", why=found.why)
    members = memberlist.seats(host, node, found.members, answers)
    listed = memberlist.addresses(found.members)
    waiters = []
    if any(m.capability is Capability.ETCD and m.address not in listed for m in node.view.members):
        ready = bootstrap.ready(State(host, node), answers)  # a grant may be revoked by now
        waiters = [one for one in ready if one.member.address not in listed]
    with store.locked(host, "the mesh"):
        before = files.load_learner_log(host)
        log = scaleplan.follow(before, members, host.clock.now())
        if log != before:
            files.save_learner_log(host, log)
    line = scaleplan.in_order(waiters, log)
    view = ScaleView(members=members, line=line, log=log)
    return ClusterSnapshot(etcd=found, answers=answers, view=view)


def scale(state: State) -> StepResult:
    """Bring the next one in, promote who has caught up, and see to it that every member has the
    record that it needs; at the signer of a cluster only."""
    if state.bootstrap_log.formed is None:
        return nothing(NAME, "there is no cluster yet")
    if state.clock_is_off:
        return waits(NAME, until_clock(GROWTH))
    if store.change_is_pending(state.host):
        return waits(NAME, until_window(GROWTH))
    return _go_on(state)


def place(host: Host, key: SigningKey) -> PlaceAnswer:
    """Where that node stands in the line, by the last pass: from this node's disk alone."""
    if files.load_bootstrap_log(host).formed is None:
        return PlaceAnswer(cluster=False, of=0, why="there is no cluster yet")
    line = [one for one in files.load_queue(host).entries if one.what is Wanted.LEARNER]
    for number, one in enumerate(line, 1):
        if one.subject == key:
            return PlaceAnswer(cluster=True, of=len(line), place=number, why=one.why)
    return PlaceAnswer(cluster=True, of=len(line), why=AT_NEXT_LOOK)


def refuse_replacing(host: Host, *, serves: bool) -> None:
    """What keeps a member from a new place, here and at the signer."""
    if serves:
        raise Refused(
            "replace-serves",
            "this member's etcd serves; there is nothing to replace",
            "look at `keel mesh etcd status`",
        )
    if store.change_is_pending(host):
        raise Refused(
            "replace-window",
            "a change to the network waits for its confirmation",
            "confirm it or wait until it is undone, then run this again",
        )


def replace_member(host: Host, node: Node, asker: Member, *, dry_run: bool) -> ReplaceAnswer:
    """Give a member that lost its data a new place: its old ID out, its address in as a learner,
    a record that says so. Refused by rule; asked again after any interruption it goes on."""
    signing.require_authority(host)
    refuse_wrong_clock(host)
    refuse_replacing(host, serves=False)
    snapshot = _look(host, node)
    mine = _place_of(host, snapshot, asker)
    name = asker.display
    plan = Plan.of(
        (True, "remove-member", name, "its data is lost, so is its old ID"),
        (True, "add-learner", name, "it starts over with the others' data"),
        (True, "send-record", name, "it may start a new member"),
    )
    answer = ReplaceAnswer(steps=plan.steps, newest_of_you=selfrecord.newest_of(node, asker.key))
    if dry_run:
        return answer
    members = _new_place(host, snapshot, asker, mine)
    if isinstance(members, Waiting):
        return replace(answer, waiting_for=members.waiting_for, why=members.why)
    raw = clusterrecord.record_for(host, node, members, asker.key)
    kick_tend(host)  # which promotes it
    return replace(answer, record=raw)


def _new_place(
    host: Host, snapshot: ClusterSnapshot, asker: Member, mine: ClusterMember | None
) -> tuple[EtcdMember, ...] | Waiting:
    """The list with that member as a learner that has not started, or what that waits for."""
    is_there = mine is not None and mine.learner and not mine.started
    if mine is not None and not is_there:
        stuck = _take_out(host, mine, snapshot)
        if isinstance(stuck, Waiting):
            return stuck
    elif scaleplan.former_id(files.load_learner_log(host), asker.key) is None:
        # another hand took it out, and its old ID is not known: that its data is over counts
        _retire(host, asker.key, EtcdMemberId(int.from_bytes(host.random.bytes(8))))
    return snapshot.listed if is_there else _add(host, asker.address, asker.display, snapshot)


def replace_learner(host: Host, node: Node, name: str, *, dry_run: bool = False) -> str | Plan:
    """Take the silent learner of that name out for the next in line; Refused unless it is one that
    does not answer and keeps another waiting. For `form --replace-learner`."""
    refuse_removed(host, node)
    signing.require_authority(host)
    snapshot = _look(host, node)
    learner = snapshot.view.learner
    if learner is None or learner.name != name:
        raise Refused(
            "replace-learner-unknown",
            f"{name} is not a learner of the cluster",
            "look at `keel mesh etcd status`; only a learner is replaced by this",
        )
    if learner.health:
        raise Refused(
            "replace-learner-answers",
            f"{name} answers; it is brought in by itself",
            "nothing: the signer's timer promotes it once it has caught up",
        )
    if not snapshot.view.line:
        raise Refused(
            "replace-learner-nobody-waits",
            f"nobody waits for the place of {name}",
            "leave it: a learner that is off costs nothing",
        )
    if dry_run:
        return Plan.of(
            (True, "remove-member", name, "it is silent, and others wait"),
            (True, "add-learner", snapshot.view.line[0].name, "it is next in line; by the tend"),
        )
    stuck = _take_out(host, learner, snapshot)
    if isinstance(stuck, Waiting):
        return stuck.text
    return f"{name} was taken out; the next in line is added by the tend"


def _go_on(state: State) -> StepResult:
    """Steps until one waits or nothing is left."""
    host = state.host
    did: list[str] = []
    while True:
        snapshot = take_snapshot(state)
        if isinstance(snapshot, Waiting):
            return waits(NAME, snapshot)
        told = clusterrecord.spread(state, snapshot.listed, snapshot.answers)
        if told:
            did.append(f"told {', '.join(told)}")
        did += [
            "took back the alarm that data is corrupt: "
            + (f"member {id_text(one)} is gone" if one != NAMELESS else "all voters have the same")
            for one in memberlist.disarm_gone(host, snapshot.etcd)
        ]
        _report_silent(host, snapshot)
        now = host.clock.now()
        decided = scaleplan.plan_change(snapshot.view, now)
        came_to = _execute(host, state.node, decided, snapshot)
        if isinstance(came_to, str):
            did.append(came_to)
            state = State(host, state.node)
            if len(did) < MAX_STEPS:
                continue
        is_open = not isinstance(decided, Waiting | None) or _moves(snapshot, now)
        waiting = _tell_line(state, snapshot, came_to if isinstance(came_to, Waiting) else None)
        if did:
            return replace(done(NAME, "; ".join(did), is_open=is_open), waiting=waiting)
        if waiting:
            return waits(NAME, *waiting, is_open=is_open)
        return nothing(NAME, "everybody who can be is in the cluster")


def _execute(
    host: Host, node: Node, decided: Change | None, snapshot: ClusterSnapshot
) -> str | Waiting | None:
    """What was done in words, or what it waits for."""
    match decided:
        case AddLearner(node=one):
            added = _add(host, one.member.address, one.name, snapshot)
            return added if isinstance(added, Waiting) else f"{one.name} is a learner now"
        case Promote():
            return _promote(host, node, decided.member)
        case TakeOut():
            return _take_out(host, decided.member, snapshot)
        case _:
            return decided


def _add(
    host: Host, address: IPv6Address, name: str, snapshot: ClusterSnapshot
) -> tuple[EtcdMember, ...] | Waiting:
    """The list with the new learner in it."""
    deaf, what = scaleplan.deaf_voters(snapshot.view, but=address), f"{name} as a learner"
    if deaf:
        return Waiting(what=what, waiting_for=deaf, why=scaleplan.VOTER_DOWN)
    return memberlist.add(host, address, endpoints(snapshot.answers), what)


def _promote(host: Host, node: Node, learner: ClusterMember) -> str | Waiting:
    """Once the gate is open in a second look as well."""
    host.clock.sleep(LOOK_SECONDS)
    snapshot = take_snapshot(State(host, node))
    if isinstance(snapshot, Waiting):
        return snapshot
    learner = next((one for one in snapshot.view.members if one.id == learner.id), learner)
    numbers = scaleplan.gate(snapshot.view, learner)
    if isinstance(numbers, Waiting):
        return numbers
    others, what = endpoints(snapshot.answers), f"the promotion of {learner.name}"
    stuck = memberlist.promote(host, learner.id, others, what)
    if isinstance(stuck, Waiting):
        return stuck
    return f"{learner.name} is a voter now ({numbers}, twice)"


def _take_out(host: Host, one: ClusterMember, snapshot: ClusterSnapshot) -> str | Waiting:
    """Its ID goes for good; its node comes back under another."""
    if one.key is not None:
        _retire(host, one.key, one.id)
    others, what = endpoints(snapshot.answers), f"the removal of {one.name}"
    stuck = memberlist.remove(host, one.id, others, what)
    return stuck if isinstance(stuck, Waiting) else f"{one.name} was taken out"


def _retire(host: Host, key: SigningKey, member_id: EtcdMemberId) -> None:
    with store.locked(host, "the mesh"):
        log = scaleplan.retire(files.load_learner_log(host), key, member_id)
        files.save_learner_log(host, log)


def _look(host: Host, node: Node) -> ClusterSnapshot:
    """For a command; Refused without a leader."""
    snapshot = take_snapshot(State(host, node))
    if isinstance(snapshot, Waiting):
        if files.load_bootstrap_log(host).formed is None:
            raise Refused(
                "replace-no-cluster",
                "no cluster was formed yet, so there is no place in one to replace",
                "look at `keel mesh etcd status`",
            )
        raise _no_quorum(snapshot.waiting_for)
    return snapshot


def _tell_line(
    state: State, snapshot: ClusterSnapshot, stuck: Waiting | None
) -> tuple[Waiting, ...]:
    """What is waited for, the line behind it included; each one's reason is kept for whoever asks
    for its place."""
    host = state.host
    line = snapshot.view.line
    first = stuck.text if stuck else AT_NEXT_LOOK
    reasons = {
        one.member.key: scaleplan.ONE_AT_A_TIME if place else first
        for place, one in enumerate(line)
    }
    now = host.clock.now()
    if scaleplan.queue_of(state.queue, reasons, now) != state.queue:
        with state.locked() as current:
            files.save_queue(host, scaleplan.queue_of(current.queue, reasons, now))
    if stuck is None:
        return ()
    behind = (
        Waiting(
            what=f"{one.name} as a learner",
            waiting_for=stuck.waiting_for,
            why=reasons[one.member.key],
        )
        for one in line
    )
    return (stuck, *(one for one in behind if one.what != stuck.what))


def _moves(snapshot: ClusterSnapshot, now: datetime) -> bool:
    """Whether the next pass should come in seconds: a learner starts or catches up."""
    learner, admitted = snapshot.view.learner, snapshot.view.log.open
    if learner is None or admitted is None:
        return False
    return learner.health is not None or now - admitted.since < STARTS_SOON


def _report_silent(host: Host, snapshot: ClusterSnapshot) -> None:
    silent = scaleplan.silent_learner(snapshot.view, host.clock.now())
    if silent is not None:
        raise Refused(
            "learner-silent",
            f"the learner {silent.name} is silent a day after it was added, and others wait",
            f"start {silent.name} again; if it is lost, on the signer:"
            f" `keel mesh etcd form --replace-learner {silent.name}`",
        )


def _place_of(host: Host, snapshot: ClusterSnapshot, asker: Member) -> ClusterMember | None:
    """The place that it has, if it may have a new one now; Refused by rule."""
    view = snapshot.view
    mine = next((one for one in view.members if one.address == asker.address), None)
    other = next((one for one in view.members if one.learner and one is not mine), None)
    if other is not None:
        raise Refused(
            "replace-learner-in-the-way",
            f"{other.name} is being brought in, and etcd takes one learner at a time",
            "run this again once it is a voter; `keel mesh etcd status` shows it",
        )
    if mine is None:
        if live_grant(files.load_ledger(host), asker.key) is None:
            raise Refused(
                "replace-not-listed",
                "the cluster has no member at this node's address, and it holds no grant",
                "nothing is to be replaced: `keel mesh etcd status` says what this node waits for",
            )
        return None
    if mine.healthy:
        refuse_replacing(host, serves=True)
    if quorumpolicy.impact_of(view.members, mine.address) is not QuorumImpact.OPEN:
        raise _no_quorum(scaleplan.deaf_voters(view, but=mine.address) or mine.name)
    return mine


def _no_quorum(missing: str) -> Refused:
    return Refused(
        "replace-no-quorum",
        f"without this member the others are no quorum; missing: {missing}",
        "bring those back first, then run this again",
    )
