"""The signer adds and promotes learners, and replaces members that have lost their data.

keel.mesh.etcd.cluster.learner_plan makes the decisions. This module orders their effects.

Invariants:
* (G1) The tend makes one change, and then observes the cluster again. An interrupted pass therefore
  leaves a state from which the next pass continues.
* The lock is never held while etcd changes its list.
* (G2) A node's member ID is logged as retired before etcd is asked to remove that ID.
* (G3) A learner is promoted only after it has passed the check twice, a second apart.
* A member is replaced only after keel.mesh.etcd.cluster.replacement_checks has passed.
* (G4) A replacement removes the old ID before it waits for anything. A voter without data blocks
  promotions, additions and restarts, so the replacement would otherwise wait for itself.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.ca.health_probe import Answers, probe_capable
from keel.mesh.etcd.cluster import (
    bootstrap,
    cluster_record,
    learner_plan,
    learner_promotion,
    member_list,
    newcomer,
    replacement_checks,
)
from keel.mesh.etcd.cluster.bootstrap_plan import Candidate
from keel.mesh.etcd.cluster.learner_plan import (
    AddLearner,
    Change,
    Promote,
    RemoveLearner,
    ScaleView,
)
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, removal_of, unhealthy_voters
from keel.mesh.etcd.local import data_transfer
from keel.mesh.etcd.local.plan import until_change_confirmed, until_clock
from keel.mesh.etcd_errors import NAMELESS
from keel.mesh.etcd_ids import id_text
from keel.mesh.etcdmsg import PlaceAnswer, ReplaceAnswer, save_received
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import Wanted, files
from keel.mesh.etcdstate.bootstraps import BootstrapMember
from keel.mesh.etcdstate.learner_log import LearnerLog
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import clock_check, removed, self_record, store, units
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import EtcdError, PeerError, Refused
from keel.results.outcome import Plan, StepResult, Waiting, done, nothing, waits
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId, SigningKey

SCALING = "the cluster's growth"
MAX_STEPS = 8  # Far more than one pass needs.
RECHECK_SECONDS = 1.0  # The pause between the two checks of a learner, a few Raft round trips.
STARTS_SOON = timedelta(minutes=10)
"""The tend runs every few seconds for this long after a learner was added or last responded."""
NEXT_TEND = "the signer adds the node automatically, usually within a minute"
NO_CLUSTER = "the etcd cluster has not started yet"


class ClusterSnapshot(Struct, frozen=True, kw_only=True):
    """One observation of the cluster's members. It is unrelated to a snapshot of etcd's data."""

    etcd: member_list.MemberList
    answers: Answers
    view: ScaleView


def take_snapshot(state: State) -> ClusterSnapshot | Waiting:
    """Probe the members, read etcd's list, and update the learner log from that list."""
    host, node = state.host, state.node
    answers = probe_capable(state)
    etcd = member_list.read_list(host, member_list.endpoints(answers))
    if isinstance(etcd, member_list.NoQuorum):
        return Waiting(what=SCALING, waiting_for="the cluster's leader", why=etcd.why)
    members = member_list.identify(node, etcd.members, member_list.health_of(host, node, answers))
    listed = member_list.addresses(etcd.members)
    queued = []
    if any(m.capable and m.address not in listed for m in node.view.members):
        # Read the state again, because a certificate may have been revoked during the probes.
        ready = _candidates(State(host, node), answers)
        queued = [candidate for candidate in ready if candidate.member.address not in listed]
    log = _update_log(host, members)
    view = ScaleView(members=members, line=learner_plan.in_order(queued, log), log=log)
    return ClusterSnapshot(etcd=etcd, answers=answers, view=view)


def _candidates(state: State, answers: Answers) -> list[Candidate]:
    """Return the nodes that may become learners, and the members that await a replacement."""
    replacing = {member.key for member, answer in answers.items() if answer.replacing}
    if save_received.wants_replacement(state.host, state.node.key):
        replacing.add(state.node.key)
    ready = bootstrap.candidates(state, answers)
    replacing -= {candidate.member.key for candidate in ready}
    return ready + [
        Candidate(
            name=member.display,
            member=BootstrapMember(address=member.address, key=member.key),
            answers=True,
        )
        for member in state.node.view.members
        if member.key in replacing and live_grant(state.ledger, member.key) is not None
    ]


def _update_log(host: Host, members: Sequence[ClusterMember]) -> LearnerLog:
    with store.locked(host):
        before = files.load_learner_log(host)
        log = learner_plan.update_log(before, members, host.clock.now())
        if log != before:
            host.save(host.paths.learner_log, log)
    return log


def add_and_promote(state: State) -> StepResult:
    """Add and promote learners until a change must wait (G1). A step of the tend."""
    host = state.host
    record = state.raw_record
    if state.bootstrap_log.formed is None:
        return nothing(NO_CLUSTER)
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
    # While a change is in progress, the next pass starts in seconds instead of minutes.
    is_open = not isinstance(change, Waiting | None) or _learner_advances(view, host.clock.now())
    waiting = _save_queue(state, view, result if isinstance(result, Waiting) else None)
    if notes:
        # After a new record, another round must write etcd's settings.
        is_open |= files.load_record(host) != record
        return replace(done("; ".join(notes), is_open=is_open), waiting=waiting)
    if waiting:
        return waits(*waiting, is_open=is_open)
    return nothing("no node is waiting to be added to etcd")


def _plan_change(
    host: Host, node: Node, snapshot: ClusterSnapshot
) -> tuple[ScaleView, Change | None]:
    """Plan the next change. A node's etcd and quota are checked just before the node is added."""
    view = snapshot.view
    while isinstance(change := learner_plan.plan_change(view, host.clock.now()), AddLearner):
        new = next(member for member in node.view.members if member.key == change.node.member.key)
        obstacle = _obstacle(host, node, new, snapshot)
        if obstacle is None:
            break
        view = replace(view, held_back={**view.held_back, new.key: obstacle})
    return view, change


def _obstacle(host: Host, node: Node, new: Member, snapshot: ClusterSnapshot) -> Waiting | None:
    what = learner_plan.addition_of(new.display)
    try:
        newcomer.refuse_unfit(host, node, new, snapshot.etcd)
    except Refused as error:
        why = f"{error.summary()}. To fix this, {error.remedy()}"
        return Waiting(what=what, waiting_for="the operator", why=why)
    except (PeerError, EtcdError) as error:
        why = f"the check of etcd's version and quota failed ({error.summary()})"
        return Waiting(what=what, waiting_for=member_list.NEXT_ATTEMPT, why=why)
    return None


def _maintain(state: State, snapshot: ClusterSnapshot) -> list[str]:
    """Send cluster records, disarm obsolete alarms, and report a learner that blocks the queue."""
    told = cluster_record.spread(state, snapshot.etcd.members, snapshot.answers)
    notes = [f"sent the etcd member list to {', '.join(sorted(told))}"] if told else []
    for gone in member_list.disarm_gone(state.host, snapshot.etcd):
        if gone == NAMELESS:
            notes.append("disarmed the corruption alarm because all voters have the same data")
        else:
            notes.append(f"disarmed the corruption alarm of the former member {id_text(gone)}")
    if silent := learner_plan.silent_learner(snapshot.view, state.host.clock.now()):
        raise Refused(
            "learner-silent",
            f"the learner {silent.name} has not responded for a day, and blocks the addition of"
            f" {', '.join(node.name for node in snapshot.view.line)}",
            _silent_learner_remedy(silent, state.node, snapshot.answers),
        )
    return notes


def _silent_learner_remedy(learner: ClusterMember, signer: Node, answers: Answers) -> str:
    """A learner whose keel responds is not lost, whatever is wrong with its etcd."""
    if any(member.key == learner.key for member in answers):
        return f"run `keel mesh status` on {learner.name} and follow its hints"
    return (
        f"start {learner.name} and its etcd. If {learner.name} is permanently lost, run"
        f" `keel mesh etcd form --replace-learner {learner.name}` on {signer.name}"
    )


def _execute(
    host: Host, node: Node, change: Change | None, snapshot: ClusterSnapshot
) -> str | Waiting | None:
    """Make the change. Return what was done, or what the change is waiting for."""
    match change:
        case AddLearner(node=new):
            added = _add(host, new.member.address, new.name, snapshot)
            return added if isinstance(added, Waiting) else f"added {new.name} as a learner"
        case Promote():
            return _promote(host, node, change.member)
        case RemoveLearner():
            return _remove_from_etcd(host, change.member, snapshot)
        case _:
            return change


def _learner_advances(view: ScaleView, now: datetime) -> bool:
    """Whether a learner is catching up, or is expected to start soon."""
    if view.learner is None or view.log.open is None:
        return False
    return view.learner.health is not None or now - view.log.open.since < STARTS_SOON


def queue_position(host: Host, key: SigningKey) -> PlaceAnswer:
    """Return a node's position in the learner queue, as the last pass saved it."""
    if files.load_bootstrap_log(host).formed is None:
        return PlaceAnswer(cluster=False, of=0, why=NO_CLUSTER)
    queue = [entry for entry in files.load_queue(host).entries if entry.what is Wanted.LEARNER]
    for number, entry in enumerate(queue, 1):
        if entry.subject == key:
            return PlaceAnswer(cluster=True, of=len(queue), place=number, why=entry.why)
    return PlaceAnswer(cluster=True, of=len(queue), why=NEXT_TEND)


def replace_member(host: Host, node: Node, asker: Member, *, dry_run: bool) -> ReplaceAnswer:
    """Remove the asker's old ID, add it as a learner, and sign its record. Safe to repeat."""
    signing.require_authority(host)
    clock_check.refuse_wrong_clock(host)
    replacement_checks.refuse_replacing(host, serves=False)
    snapshot = _require_snapshot(host, node)
    old = replacement_checks.check(host, snapshot.view.members, asker)
    newcomer.refuse_unfit_again(host, node, asker, snapshot.etcd)
    name = asker.display
    plan = Plan.of(
        (True, "remove-member", name, f"remove the old member ID of {name} from etcd"),
        (True, "add-learner", name, f"add {name} to etcd again as a learner"),
        (True, "send-record", name, f"send {name} the member list that lets its etcd start"),
    )
    answer = ReplaceAnswer(steps=plan.steps, newest_of_you=self_record.newest_of(node, asker.key))
    if dry_run:
        return answer
    members = _readd(host, node, snapshot, asker, old)
    if isinstance(members, Waiting):
        return replace(answer, waiting_for=members.waiting_for, why=members.why)
    with store.locked(host):
        log = files.load_learner_log(host)
        if learner_plan.former_id(log, asker.key) is None:
            # The log lacks the old ID if the member was removed by hand, or if a pass still saw
            # the member as a voter. A random ID will do, because the member moves its data aside
            # whenever its cluster record names a replaced ID.
            any_id = EtcdMemberId(int.from_bytes(host.random.bytes(8)))
            host.save(host.paths.learner_log, learner_plan.retire(log, asker.key, any_id))
        raw = cluster_record.sign(host, node, members, learner=asker.key)
    units.trigger_tend(host)  # The tend promotes the learner.
    return replace(answer, record=raw)


def _readd(
    host: Host, node: Node, snapshot: ClusterSnapshot, asker: Member, old: ClusterMember | None
) -> member_list.Members | Waiting:
    """Make the asker a learner that has not started, and return the new list (G4)."""
    is_fresh = old is not None and old.learner and not old.started
    if old is not None and not is_fresh:
        result = _remove_from_etcd(host, old, snapshot)
        if isinstance(result, Waiting):
            return result
        if old.learner:
            # Clear the old learner's timeout, or the new learner would be removed early.
            _update_log(host, [member for member in snapshot.view.members if member is not old])
    what = learner_plan.addition_of(asker.display)
    # A signer that is catching up signs no cluster record, and a learner cannot start without one.
    if files.load_restored(host) is not None:
        why = "the signer is new or was restored from a backup, and does not sign yet"
        return Waiting(what=what, waiting_for=node.name, why=why)
    learner = snapshot.view.learner
    if learner is not None and learner.address != asker.address:
        why = learner_plan.ONE_AT_A_TIME
        if learner.health is None:
            why += f". To go on, {_silent_learner_remedy(learner, node, snapshot.answers)}"
        return Waiting(what=what, waiting_for=learner.name, why=why)
    return snapshot.etcd.members if is_fresh else _add(host, asker.address, asker.display, snapshot)


def replace_learner(host: Host, node: Node, name: str) -> str:
    """`keel mesh etcd form --replace-learner`: remove an offline learner that blocks the queue."""
    removed.refuse_removed(host, node)
    signing.require_authority(host)
    snapshot = _require_snapshot(host, node)
    learner = snapshot.view.learner
    if learner is None or learner.name != name:
        raise Refused(
            "replace-learner-unknown",
            f"cannot replace {name}: {name} is not a learner",
            "name the learner that `keel mesh etcd status` shows",
        )
    if learner.health:
        raise Refused(
            "replace-learner-answers",
            f"cannot replace the learner {name}: its etcd responds",
            f"wait for the etcd timer, which promotes {name} once {name} has caught up",
        )
    _refuse_copying(host, node, learner, snapshot.etcd)
    if not snapshot.view.line:
        raise Refused(
            "replace-learner-nobody-waits",
            f"cannot replace the learner {name}: no other node is waiting to be added",
            f"keep {name} as a learner. An offline learner does not count for the quorum",
        )
    successor = snapshot.view.line[0].name
    host.begin(
        (True, "remove-member", name, f"remove the learner {name} from etcd"),
        (True, "add-learner", successor, f"let the etcd timer add {successor} as a learner"),
    )
    result = _remove_from_etcd(host, learner, snapshot)
    if isinstance(result, Waiting):
        return result.text
    return f"Removed the learner {name} from etcd. The etcd timer adds the next node in the queue."


def _refuse_copying(
    host: Host, node: Node, learner: ClusterMember, etcd: member_list.MemberList
) -> None:
    """A learner's etcd does not respond before it has the data. Either end may report the copy."""
    receiving = data_transfer.ask(
        host, node, [m for m in store.others(node) if m.key == learner.key]
    )
    if receiving or learner.name in data_transfer.ask_receivers(host, node, etcd.leader_at):
        raise Refused(
            "replace-learner-answers",
            f"cannot replace the learner {learner.name}: its etcd is copying the data",
            f"wait for the end of the copy. Or run `systemctl mask --now etcd` on {learner.name},"
            " and then this command again",
        )


def _add(
    host: Host, address: IPv6Address, name: str, snapshot: ClusterSnapshot
) -> member_list.Members | Waiting:
    what = learner_plan.addition_of(name)
    if down := unhealthy_voters(snapshot.view.members, but=address):
        return Waiting(what=what, waiting_for=down, why=learner_plan.VOTER_DOWN)
    return member_list.add(host, address, member_list.endpoints(snapshot.answers), what)


def _promote(host: Host, node: Node, learner: ClusterMember) -> str | Waiting:
    """Promote the learner if it passes the check a second time (G3)."""
    host.clock.sleep(RECHECK_SECONDS)
    snapshot = take_snapshot(State(host, node))
    if isinstance(snapshot, Waiting):
        return snapshot
    learner = next((m for m in snapshot.view.members if m.id == learner.id), learner)
    progress = learner_promotion.check(learner, snapshot.view.members)
    if isinstance(progress, Waiting):
        return progress
    others = member_list.endpoints(snapshot.answers)
    what = f"the promotion of {learner.name}"
    result = member_list.promote(host, learner.id, others, what)
    if isinstance(result, Waiting):
        return result
    return f"promoted {learner.name} to a voter ({progress})"


def _remove_from_etcd(
    host: Host, member: ClusterMember, snapshot: ClusterSnapshot
) -> str | Waiting:
    """Remove a member from etcd's list (G2). The node rejoins later with a new ID."""
    if member.key is not None:
        with store.locked(host):
            log = learner_plan.retire(files.load_learner_log(host), member.key, member.id)
            host.save(host.paths.learner_log, log)
    others = member_list.endpoints(snapshot.answers)
    result = member_list.remove(host, member.id, others, removal_of(member.name))
    return result if isinstance(result, Waiting) else f"removed {member.name} from etcd"


def _require_snapshot(host: Host, node: Node) -> ClusterSnapshot:
    snapshot = take_snapshot(State(host, node))
    if files.load_bootstrap_log(host).formed is None:  # A restored signer may not know the cluster.
        raise Refused(
            "replace-no-cluster",
            "cannot replace the member: the signer knows of no etcd cluster that has started",
            "run `keel mesh status` on the signer, and follow its hints",
        )
    if isinstance(snapshot, Waiting):
        cause = f"the signer cannot reach the leader of etcd ({snapshot.why})"
        raise replacement_checks.no_quorum(cause)
    return snapshot


def _save_queue(state: State, view: ScaleView, blocker: Waiting | None) -> tuple[Waiting, ...]:
    """Save why each node in the queue is waiting, for `queue_position`. Return all waits."""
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
        if (what := learner_plan.addition_of(node.name)) != blocker.what
    )
    return (blocker, *behind, *(wait for wait in view.held_back.values() if wait != blocker))
