"""The signer adds and promotes learners, and replaces members that lost their data."""

import contextlib
from collections.abc import Sequence
from datetime import datetime, timedelta
from ipaddress import IPv6Address

from msgspec import Struct

from keel.errors import EtcdError, PeerError, Refused
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.ca.health_probe import Answers, probe_capable
from keel.mesh.etcd.cluster import (
    bootstrap,
    cluster_record,
    learner_plan,
    learner_promotion,
    member_list,
    newcomer,
)
from keel.mesh.etcd.cluster.learner_plan import AddLearner, Change, Promote, ScaleView, TakeOut
from keel.mesh.etcd.cluster.quorum_policy import (
    ClusterMember,
    QuorumImpact,
    impact_of,
    unhealthy_voters,
)
from keel.mesh.etcd.errors import NAMELESS
from keel.mesh.etcd.ids import id_text
from keel.mesh.etcd.local import data_hash
from keel.mesh.etcd.local.plan import until_change_confirmed, until_clock
from keel.mesh.etcdmsg import PlaceAnswer, ReplaceAnswer
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import Wanted, files
from keel.mesh.etcdstate.learnerlog import LearnerLog
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import clock_check, removed, self_record, store, units
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm
from keel.outcome import Plan, StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.record_types import replace
from keel.types import EtcdMemberId, SigningKey

SCALING = "the cluster's growth"
MAX_STEPS = 8  # far more than one pass needs
RECHECK_SECONDS = 1.0  # between the two checks of a learner: a few of raft's round trips
STARTS_SOON = timedelta(minutes=10)
"""For this long after adding a learner, the tend runs every few seconds."""
NEXT_TEND = "the signer's next pass sees to it"


class ClusterSnapshot(Struct, frozen=True, kw_only=True):
    etcd: member_list.MemberList
    answers: Answers
    view: ScaleView


def take_snapshot(state: State) -> ClusterSnapshot | Waiting:
    """Probe the members, read etcd's list, and update the learner log by it."""
    host, node = state.host, state.node
    answers = probe_capable(state)
    etcd = member_list.read_list(host, member_list.endpoints(answers))
    if isinstance(etcd, member_list.NoQuorum):
        return Waiting(what=SCALING, waiting_for="the cluster's leader", why=etcd.why)
    members = member_list.identify(node, etcd.members, member_list.health_of(host, node, answers))
    listed = member_list.addresses(etcd.members)
    queued = []
    if any(m.capable and m.address not in listed for m in node.view.members):
        ready = bootstrap.candidates(State(host, node), answers)  # a grant may be revoked by now
        queued = [candidate for candidate in ready if candidate.member.address not in listed]
    log = _update_log(host, members)
    view = ScaleView(members=members, line=learner_plan.in_order(queued, log), log=log)
    return ClusterSnapshot(etcd=etcd, answers=answers, view=view)


def _update_log(host: Host, members: Sequence[ClusterMember]) -> LearnerLog:
    with store.locked(host):
        before = files.load_learner_log(host)
        log = learner_plan.update_log(before, members, host.clock.now())
        if log != before:
            host.save(host.paths.learner_log, log)
    return log


def add_and_promote(state: State) -> StepResult:
    """The tend's step: one change at a time, each on a new snapshot, until one has to wait."""
    host, record = state.host, state.raw_record
    if state.bootstrap_log.formed is None:
        return nothing("there is no cluster yet")
    if state.clock_is_off:
        return waits(until_clock(SCALING))
    if store.change_is_pending(host):
        return waits(until_change_confirmed(SCALING))
    notes: list[str] = []
    while True:
        snapshot = take_snapshot(state)
        if isinstance(snapshot, Waiting):
            return waits(snapshot)
        notes += _maintain(state, snapshot)
        view, change = _plan_change(host, state.node, snapshot)
        result = _execute(host, state.node, change, snapshot)
        if isinstance(result, str):
            notes.append(result)
            state = State(host, state.node)
        if not isinstance(result, str) or len(notes) >= MAX_STEPS:
            break
    is_open = not isinstance(change, Waiting | None) or _learner_advances(view, host.clock.now())
    waiting = _save_queue(state, view, result if isinstance(result, Waiting) else None)
    if notes:
        is_open |= files.load_record(host) != record  # another round writes etcd's settings by it
        return replace(done("; ".join(notes), is_open=is_open), waiting=waiting)
    if waiting:
        return waits(*waiting, is_open=is_open)
    return nothing("everybody who can be is in the cluster")


def _plan_change(
    host: Host, node: Node, snapshot: ClusterSnapshot
) -> tuple[ScaleView, Change | None]:
    """The next change. A node is asked for its version of etcd just before it would be added."""
    view = snapshot.view
    while isinstance(change := learner_plan.plan_change(view, host.clock.now()), AddLearner):
        new = next(member for member in node.view.members if member.key == change.node.member.key)
        obstacle = _version_obstacle(host, node, new, snapshot)
        if obstacle is None:
            break
        view = replace(view, held_back={**view.held_back, new.key: obstacle})
    return view, change


def _version_obstacle(
    host: Host, node: Node, new: Member, snapshot: ClusterSnapshot
) -> Waiting | None:
    what = f"{new.display} as a learner"
    try:
        newcomer.refuse_version(host, node, new, snapshot.etcd)
    except Refused as error:
        why = f"{error.summary()}; {error.remedy()}"
        return Waiting(what=what, waiting_for="the operator", why=why)
    except (PeerError, EtcdError) as error:
        why = f"the versions of etcd could not be compared: {error.summary()}"
        return Waiting(what=what, waiting_for="the next pass", why=why)
    return None


def _maintain(state: State, snapshot: ClusterSnapshot) -> list[str]:
    """Send cluster records, disarm obsolete alarms, and report a learner that blocks the queue."""
    told = cluster_record.spread(state, snapshot.etcd.members, snapshot.answers)
    notes = [f"told {', '.join(told)}"] if told else []
    for gone in member_list.disarm_gone(state.host, snapshot.etcd):
        why = "all voters have the same" if gone == NAMELESS else f"member {id_text(gone)} is gone"
        notes.append(f"took back the alarm that data is corrupt: {why}")
    if silent := learner_plan.silent_learner(snapshot.view, state.host.clock.now()):
        raise Refused(
            "learner-silent",
            f"the learner {silent.name} is silent a day after it was added, and others wait",
            f"start {silent.name} again; if it is lost, on the signer:"
            f" `keel mesh etcd form --replace-learner {silent.name}`",
        )
    return notes


def _execute(
    host: Host, node: Node, change: Change | None, snapshot: ClusterSnapshot
) -> str | Waiting | None:
    """Returns a sentence on what was done, or what the change waits for."""
    match change:
        case AddLearner(node=new):
            added = _add(host, new.member.address, new.name, snapshot)
            return added if isinstance(added, Waiting) else f"{new.name} is a learner now"
        case Promote():
            return _promote(host, node, change.member)
        case TakeOut():
            return _take_out(host, change.member, snapshot)
        case _:
            return change


def _learner_advances(view: ScaleView, now: datetime) -> bool:
    """Whether a learner is catching up, or is expected to start soon."""
    if view.learner is None or view.log.open is None:
        return False
    return view.learner.health is not None or now - view.log.open.since < STARTS_SOON


def queue_position(host: Host, key: SigningKey) -> PlaceAnswer:
    """A node's position in the learner queue as of the last tend."""
    if files.load_bootstrap_log(host).formed is None:
        return PlaceAnswer(cluster=False, of=0, why="there is no cluster yet")
    queue = [entry for entry in files.load_queue(host).entries if entry.what is Wanted.LEARNER]
    for number, entry in enumerate(queue, 1):
        if entry.subject == key:
            return PlaceAnswer(cluster=True, of=len(queue), place=number, why=entry.why)
    return PlaceAnswer(cluster=True, of=len(queue), why=NEXT_TEND)


def refuse_replacing(host: Host, *, serves: bool) -> None:
    """The checks that both the member and the signer make before a replacement."""
    if serves:
        raise Refused(
            "replace-serves",
            "this member's etcd serves; there is nothing to replace",
            "look at `keel mesh etcd status`",
        )
    commit_confirm.refuse_pending(host, "replace-window")


def replace_member(host: Host, node: Node, asker: Member, *, dry_run: bool) -> ReplaceAnswer:
    """Remove the asker's old ID, add it as a learner, and sign its record. Safe to repeat."""
    signing.require_authority(host)
    clock_check.refuse_wrong_clock(host)
    refuse_replacing(host, serves=False)
    snapshot = _require_snapshot(host, node)
    old = _check_replacement(host, snapshot, asker)
    _refuse_disagreement(host, snapshot, asker)
    with contextlib.suppress(PeerError, EtcdError):  # an unknown version must not block a repair
        newcomer.refuse_version(host, node, asker, snapshot.etcd)
    name = asker.display
    plan = Plan.of(
        (True, "remove-member", name, "its data is lost, so is its old ID"),
        (True, "add-learner", name, "it starts over with the others' data"),
        (True, "send-record", name, "it may start a new member"),
    )
    answer = ReplaceAnswer(steps=plan.steps, newest_of_you=self_record.newest_of(node, asker.key))
    if dry_run:
        return answer
    members = _readd(host, snapshot, asker, old)
    if isinstance(members, Waiting):
        return replace(answer, waiting_for=members.waiting_for, why=members.why)
    with store.locked(host):
        log = files.load_learner_log(host)
        if learner_plan.former_id(log, asker.key) is None:
            # It was removed by hand, or a pass that still saw it vote forgot its old ID. Any ID
            # tells it to give up its data.
            any_id = EtcdMemberId(int.from_bytes(host.random.bytes(8)))
            host.save(host.paths.learner_log, learner_plan.retire(log, asker.key, any_id))
        raw = cluster_record.sign(host, node, members, learner=asker.key)
    units.kick_tend(host)  # which promotes it
    return replace(answer, record=raw)


def _readd(
    host: Host, snapshot: ClusterSnapshot, asker: Member, old: ClusterMember | None
) -> member_list.Members | Waiting:
    """Make the asker a learner that has not started, and return the new list."""
    is_fresh = old is not None and old.learner and not old.started
    if old is not None and not is_fresh:
        result = _take_out(host, old, snapshot)
        if isinstance(result, Waiting):
            return result
        if old.learner:  # or the new one would inherit its time, and go as one that never started
            _update_log(host, [member for member in snapshot.view.members if member is not old])
    return snapshot.etcd.members if is_fresh else _add(host, asker.address, asker.display, snapshot)


def replace_learner(host: Host, node: Node, name: str) -> str:
    """`keel mesh etcd form --replace-learner`: take out a silent learner that blocks the queue."""
    removed.refuse_removed(host, node)
    signing.require_authority(host)
    snapshot = _require_snapshot(host, node)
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
    host.begin(
        (True, "remove-member", name, "it is silent, and others wait"),
        (True, "add-learner", snapshot.view.line[0].name, "it is next in line; by the tend"),
    )
    result = _take_out(host, learner, snapshot)
    if isinstance(result, Waiting):
        return result.text
    return f"{name} was taken out; the next in line is added by the tend"


def _add(
    host: Host, address: IPv6Address, name: str, snapshot: ClusterSnapshot
) -> member_list.Members | Waiting:
    down, what = unhealthy_voters(snapshot.view.members, but=address), f"{name} as a learner"
    if down:
        return Waiting(what=what, waiting_for=down, why=learner_plan.VOTER_DOWN)
    return member_list.add(host, address, member_list.endpoints(snapshot.answers), what)


def _promote(host: Host, node: Node, learner: ClusterMember) -> str | Waiting:
    """Promote the learner if it passes the check a second time."""
    host.clock.sleep(RECHECK_SECONDS)
    snapshot = take_snapshot(State(host, node))
    if isinstance(snapshot, Waiting):
        return snapshot
    learner = next((m for m in snapshot.view.members if m.id == learner.id), learner)
    progress = learner_promotion.check(learner, snapshot.view.members)
    if isinstance(progress, Waiting):
        return progress
    others, what = member_list.endpoints(snapshot.answers), f"the promotion of {learner.name}"
    result = member_list.promote(host, learner.id, others, what)
    if isinstance(result, Waiting):
        return result
    return f"{learner.name} is a voter now ({progress}, twice)"


def _take_out(host: Host, member: ClusterMember, snapshot: ClusterSnapshot) -> str | Waiting:
    """The ID is logged as retired first; the node comes back under a new one."""
    if member.key is not None:
        with store.locked(host):
            log = learner_plan.retire(files.load_learner_log(host), member.key, member.id)
            host.save(host.paths.learner_log, log)
    others, what = member_list.endpoints(snapshot.answers), f"the removal of {member.name}"
    result = member_list.remove(host, member.id, others, what)
    return result if isinstance(result, Waiting) else f"{member.name} was taken out"


def _require_snapshot(host: Host, node: Node) -> ClusterSnapshot:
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


def _save_queue(state: State, view: ScaleView, blocker: Waiting | None) -> tuple[Waiting, ...]:
    """Save why each queued node waits, for `place`. Returns the blocker and all that wait on it."""
    first = blocker.text if blocker else NEXT_TEND
    able = [node for node in view.line if node.member.key not in view.held_back]
    reasons = {node.member.key: learner_plan.ONE_AT_A_TIME for node in view.line}
    reasons |= {node.member.key: first for node in able[:1]}
    reasons |= {key: obstacle.why for key, obstacle in view.held_back.items()}
    now = state.host.clock.now()
    if learner_plan.queue_of(state.queue, reasons, now) != state.queue:
        with state.locked() as current:
            files.save_queue(state.host, learner_plan.queue_of(current.queue, reasons, now))
    if blocker is None:
        return ()
    behind = (
        Waiting(what=what, waiting_for=blocker.waiting_for, why=reasons[node.member.key])
        for node in able
        if (what := f"{node.name} as a learner") != blocker.what
    )
    return (blocker, *behind, *(wait for wait in view.held_back.values() if wait != blocker))


def _check_replacement(
    host: Host, snapshot: ClusterSnapshot, asker: Member
) -> ClusterMember | None:
    """Refuse a replacement that is unsafe now. Returns the asker's entry in etcd's list, if any."""
    view = snapshot.view
    old = next((m for m in view.members if m.address == asker.address), None)
    other = next((m for m in view.members if m.learner and m is not old), None)
    if other is not None:
        raise Refused(
            "replace-learner-in-the-way",
            f"{other.name} is being brought in, and etcd takes one learner at a time",
            "run this again once it is a voter; `keel mesh etcd status` shows it",
        )
    if old is None:
        if live_grant(files.load_ledger(host), asker.key) is None:
            raise Refused(
                "replace-not-listed",
                "the cluster has no member at this node's address, and it holds no grant",
                "nothing is to be replaced: `keel mesh etcd status` says what this node waits for",
            )
        return None
    if old.healthy:
        refuse_replacing(host, serves=True)
    if impact_of(view.members, old.address) is not QuorumImpact.OPEN:
        raise _no_quorum(unhealthy_voters(view.members, but=old.address) or old.name)
    return old


def _refuse_disagreement(host: Host, snapshot: ClusterSnapshot, asker: Member) -> None:
    """The asker would copy the leader's data. If the other voters differ, that may be the wrong
    data, and the asker's own may be what decides."""
    voters = (m for m in snapshot.view.members if m.healthy and not m.learner)
    names = {voter.address: voter.name for voter in voters if voter.address != asker.address}
    if pair := data_hash.find_disagreement(host, names):
        one, other = sorted(names[address] for address in pair)
        raise Refused(
            "replace-voters-differ",
            f"{one} and {other} have different data, so {asker.display} might copy corrupt data",
            f"run `keel mesh etcd compare {other}` on {one} to see which is wrong; docs/trouble.md"
            " has the next steps under replace-voters-differ",
        )


def _no_quorum(missing: str) -> Refused:
    return Refused(
        "replace-no-quorum",
        f"without this member the others are no quorum; missing: {missing}",
        "bring those back first, then run this again",
    )
