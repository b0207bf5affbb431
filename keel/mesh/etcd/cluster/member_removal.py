"""etcd's part of a removal from the mesh: the checks before, and the change of the list after.

Invariants:
* (R1) The quorum is checked before anything changes, by keel.mesh.etcd.cluster.quorum_policy. If no
  etcd gives a list, the check assumes the least favorable list that fits what this node knows.
* A member leaves etcd's list last, after its removal is in the roster and its WireGuard peer is
  gone. A revocation would not cut the member off, because it closes no open connection.
* (R2) As an exception, one of two voters leaves etcd's list first, while both can still agree.
* A local block never changes etcd's list.
* Any member of etcd completes a removal that is in the roster. It removes one member at a time, and
  reads the list again after each.
* (R3) Two removals on opposite sides of a partition must not end the cluster together. So a removal
  without a quorum is refused while an unreachable member with precedence could make the opposite
  removal. Only --end-cluster overrides that refusal.
"""

from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh import etcd_ids
from keel.mesh.channel import broadcast
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca import revocation
from keel.mesh.etcd.ca.health_probe import Answers, probe_capable
from keel.mesh.etcd.cluster import member_list, quorum_policy
from keel.mesh.etcd.cluster.member_list import NoQuorum, Source, endpoints
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, Override, QuorumImpact
from keel.mesh.etcd.local import plan as local_plan, start_guard, status as local_status
from keel.mesh.etcd_errors import DISABLE_USERS
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import RecordState, Stage
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.record_builder import Right, right_to_remove
from keel.mesh.membership.records import KeyRemoval, Removal, Vote
from keel.mesh.node import store, units
from keel.mesh.node.pending_change import Means
from keel.mesh.node.store import Node
from keel.mesh.reach import reach_exchange
from keel.mesh.reach.messages import PathKind
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Deadline, Host, attempts
from keel.ports.etcd import EtcdMember
from keel.ports.local_etcd import DataState
from keel.results import rule_names
from keel.results.errors import KeelError, PeerError, Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId, SigningKey

SETTLE_SECONDS = 20.0  # How long a removal waits for etcd, which may have to elect a new leader.
PAUSE_SECONDS = 2.0
SOON = timedelta(minutes=10)  # For this long after a removal, the tend retries every few seconds.


class Enforced(Struct, frozen=True, kw_only=True):
    """The parts of a removal that are in force, as text, and the parts that are still waiting."""

    holds: tuple[str, ...] = ()
    waiting: tuple[Waiting, ...] = ()


def check_removal(
    host: Host,
    node: Node,
    subject: Member,
    override: Override | None = None,
    *,
    command: str,
    warn: Callable[[str], None],
    means: Means = Means.REMOVAL,
) -> datetime | None:
    """Refuse a removal that endangers the quorum. Otherwise warn of its cost, and take a snapshot.

    One of two voters has left etcd's list when this function returns (R2). `command` is the
    operator's command without the override options. Returns the time of the snapshot.
    """
    state = State(host, node)
    override = override or Override()
    if means is Means.BLOCK and not _in_cluster(state):
        return None
    if not (node.was_capable(subject.key) or subject.address in recorded(state)):
        return None
    members = _members_before(host, node, subject)
    impact = quorum_policy.impact_of(members, subject.address)
    if impact is QuorumImpact.ONE_VOTER and means is not Means.REMOVAL:
        # A block drops the WireGuard peer before etcd's list can change.
        impact = QuorumImpact.ENDS_CLUSTER
    voters_seem_down = impact in (QuorumImpact.NO_QUORUM, QuorumImpact.ENDS_CLUSTER)
    if voters_seem_down and override == Override() and local_status.ask_local(host).requires_auth:
        raise Refused(
            "removal-etcd-auth",
            f"cannot remove {subject.display}: etcd rejects keel because user authentication is"
            " enabled. Nothing was changed",
            f"run {DISABLE_USERS}, then run this command again",
        )
    quorum_policy.refuse(impact, members, subject.address, override, command=command)
    if means is Means.BLOCK and impact is QuorumImpact.OPEN:
        return None
    if impact is QuorumImpact.NO_QUORUM and means is not Means.BLOCK and not override.end_cluster:
        _refuse_concurrent(host, node, members, subject)
    for warning in quorum_policy.warnings(impact, members, subject.address):
        warn(warning)
    if impact is QuorumImpact.NOT_LISTED or host.dry_run:
        return None
    snapshot = daily.before_change(host)
    if impact is QuorumImpact.ONE_VOTER:
        _remove_one_of_two(host, members, subject)
    return snapshot


def leave_last_of_two(host: Host, node: Node) -> None:
    """Remove this leaving node from etcd if it has become one of two voters since the check (R2).

    That happens if another removal ran at the same time. `node` is the state from before the leave.
    The other members do not respond to this node's probes any more.
    """
    me = node.me
    members = _read_members(host, node, {}) if _in_cluster(State(host)) else ()
    if me is None or isinstance(members, Waiting):
        return
    voters = [member.address for member in members if not member.learner]
    if len(voters) == 2 and me.address in voters:
        _remove_one_of_two(host, members, me)


def _refuse_concurrent(
    host: Host, node: Node, members: Sequence[ClusterMember], subject: Member
) -> None:
    """Refuse a removal that could end the cluster together with a removal elsewhere (R3).

    A member that is nearer to the founder has precedence. So the nearest member may always proceed,
    and any other member only while it can reach the nearer ones.
    """
    me = node.me
    if me is None or subject.key == me.key:
        return
    rivals = {
        peer: voter.name
        for peer in store.others(node)
        if peer.key != subject.key and (peer.distance, peer.key) < (me.distance, me.key)
        for voter in quorum_policy.indispensable(members, subject.address)
        if voter.key
        and voter.key != peer.key
        and right_to_remove(node.roster, peer.key, voter.key) is not Right.NONE
    }
    reachable = broadcast.answered(broadcast.ping(host, node, rivals))
    for peer, name in rivals.items():
        if peer not in reachable:
            raise Refused(
                "removal-beside-another",
                f"cannot remove {subject.display}: {peer.display} is unreachable, and could remove"
                f" {name} at the same time. Without both, etcd could never elect a leader again",
                f"bring {peer.display} online. If you are sure that no member is being removed on"
                f" {peer.display}, run this command again and add `--end-cluster`",
            )


def finish_removal(host: Host, node: Node, key: SigningKey, name: str) -> Enforced:
    """Remove a removed member from etcd, and revoke its certificates.

    This function raises no KeelError. The tend completes any part that has to wait.
    """
    if key not in node.view.removed:
        return Enforced()
    if not node.was_capable(key):
        if host.files.names(host.paths.roots):  # The signer's pass revokes a client's certificates.
            units.trigger_tend(host)
        return Enforced()
    holds: list[str] = []
    waiting: list[Waiting] = []
    parts = (
        (_remove_from_etcd, quorum_policy.removal_of(name)),
        (_revoke, f"the revocation of the certificates of {name}"),
    )
    for part, what in parts:
        try:
            result = part(host, node, key, name)
        except KeelError as error:
            result = Waiting(what=what, waiting_for="the etcd timer", why=error.summary())
        if isinstance(result, Waiting):
            waiting.append(result)
        else:
            holds.append(result)
    units.trigger_tend(host)
    return Enforced(holds=tuple(holds), waiting=tuple(waiting))


def drop_removed_members(state: State, *, ask_others: bool = False) -> StepResult:
    """Remove from etcd's list the members that were removed from the mesh. A step of the tend.

    If this node's etcd gives no list, the cluster record decides whether the other members are
    asked. That keeps an idle pass cheap, but the record may lack a member that was just added. With
    `ask_others`, the other members are asked in any case.
    """
    host, node = state.host, state.node
    notes: list[str] = []
    waiting: tuple[Waiting, ...] = ()
    # Each round shortens the list.
    while _in_cluster(state) and _may_list_removed(host, node, ask_others=ask_others):
        answers = probe_capable(State(host, node))
        members = _read_members(host, node, answers)
        if isinstance(members, Waiting):
            return waits(members, is_open=_removed_lately(host, node))
        due, waiting = quorum_policy.plan(members)
        if not due:
            break
        first = due[0]
        what = quorum_policy.removal_of(first.name)
        result = member_list.remove(host, first.id, endpoints(answers), what)
        if isinstance(result, Waiting):
            return waits(result, *waiting, is_open=True)
        notes.append(f"removed {first.name} from etcd")
    if waiting:
        return waits(*waiting, is_open=_removed_lately(host, node))
    if notes:
        return done("; ".join(notes), is_open=True)
    return nothing("no removed member is known to be in etcd's list")


def _may_list_removed(host: Host, node: Node, *, ask_others: bool) -> bool:
    gone = quorum_policy.removed_addresses(node.roster, node.view)
    if not gone:
        return False
    listed = member_list.read_list(host)
    if isinstance(listed, NoQuorum):
        record = save_received.current_record(State(host))
        return ask_others or record is None or any(address in gone for address in record.members)
    return any(member.address in gone for member in listed.members)


def refuse_unlisted(host: Host, node: Node) -> None:
    """Raise Refused if this node's etcd is stopped, and the member has to be replaced.

    That is the case if the member's data is missing, or if etcd's list does not contain the member.
    """
    state = State(host, node)
    cluster = state.cluster
    if host.units.state(ETCD_UNIT).active == "active":
        return
    if cluster.stage is Stage.STARTING:  # The guard refuses too, but only in the journal.
        record = save_received.current_record(state)
        if (
            record is not None
            and record.state is RecordState.EXISTING
            and host.overlay.data_state() is not DataState.PRESENT
            and start_guard.started_before(host, cluster)
            and not save_received.wants_replacement(host, node.key)
            and start_guard.served_before(
                host.etcd_at, record, node.address, endpoints(probe_capable(state))
            )
        ):
            raise Refused(
                rule_names.ETCD_DATA_MISSING, local_plan.DATA_MISSING, local_plan.DATA_LOST
            )
    elif cluster.stage is Stage.FORMED:
        listed = member_list.read_list(host, endpoints(probe_capable(State(host, node))))
        if isinstance(listed, NoQuorum) or member_list.by_address(listed.members, node.address):
            return
        raise Refused(
            "etcd-member-removed",
            "etcd cannot start on this node, which was removed from etcd's member list",
            "run `keel mesh etcd recover` to add this node to the cluster again",
        )


def _remove_from_etcd(host: Host, node: Node, key: SigningKey, name: str) -> str | Waiting:
    if not _in_cluster(State(host)):
        return f"this node runs no etcd. If {name} is in etcd, the other members remove it"
    host.console.waiting(f"Removing {name} from etcd")
    for _ in attempts(host.clock, SETTLE_SECONDS, pause=PAUSE_SECONDS):
        waiting = drop_removed_members(State(host, node), ask_others=True).waiting
        if not waiting:
            was_listed = node.roster.founding.address_of(key) in recorded(State(host))
            return f"{name} was removed from etcd" if was_listed else f"{name} is not in etcd"
    what = quorum_policy.removal_of(node.name_of(key))
    return next((wait for wait in waiting if wait.what == what), replace(waiting[0], what=what))


def _revoke(host: Host, node: Node, key: SigningKey, name: str) -> str | Waiting:
    if State(host).authority is not None:
        with store.locked(host):
            number = revocation.revoke(host, node, key, Reason.CESSATION)
        return f"revoked the etcd certificates of {name} (CRL {number})"
    try:
        answer = revocation.ask_signer(host, node, key)
    except PeerError as error:
        return f"the signer did not revoke the etcd certificates of {name}: {error.text}"
    if isinstance(answer, Waiting):
        return answer
    return f"the signer revoked the etcd certificates of {name} (CRL {answer})"


def _remove_one_of_two(host: Host, members: Sequence[ClusterMember], subject: Member) -> None:
    """Remove one of two voters from etcd's list (R2).

    A leader that removes itself gets the error "leader changed" before the list shows the removal,
    so the removal is retried.
    """
    leaver = next(member for member in members if member.address == subject.address)
    others = [member.address for member in members if member.address != subject.address]
    deadline = Deadline.after(host.clock, SETTLE_SECONDS)
    what = quorum_policy.removal_of(leaver.name)
    while isinstance(result := member_list.remove(host, leaver.id, others, what), Waiting):
        if deadline.passed(host.clock):
            raise Refused(
                "removal-not-taken-out",
                f"cannot remove {subject.display} from etcd: {result.why}",
                "run this command again once `keel mesh etcd status` shows a leader and the other"
                " voters as healthy",
            )
        host.console.waiting(f"Removing {subject.display} from etcd")
        host.clock.sleep(PAUSE_SECONDS)
    host.console.say(
        f"Removed {subject.display} from etcd. If the removal from the mesh is undone or abandoned,"
        f" run `keel mesh etcd recover` on {subject.display} to add it to etcd again."
    )


def _removed_lately(host: Host, node: Node) -> bool:
    """Whether a removal was signed recently. Its author chose its time, which may be ahead."""
    bodies = (entry.body for entry in node.roster.entries.values())
    signed = (body for body in bodies if isinstance(body, Removal | KeyRemoval | Vote))
    return any(abs(host.clock.now() - body.time) < SOON for body in signed)


def _in_cluster(state: State) -> bool:
    return state.cluster.stage is not Stage.IDLE


def recorded(state: State) -> tuple[IPv6Address, ...]:
    record = save_received.current_record(state)
    return record.members if record is not None else ()


def _read_members(host: Host, node: Node, answers: Answers) -> tuple[ClusterMember, ...] | Waiting:
    listed = member_list.read_list(host, endpoints(answers))
    if isinstance(listed, NoQuorum):
        gone = quorum_policy.removed_addresses(node.roster, node.view)
        names = [node.name_of(gone[at]) for at in recorded(State(host)) if at in gone]
        what = quorum_policy.removal_of(", ".join(names) or "a removed member")
        return Waiting(what=what, waiting_for="the cluster's leader", why=listed.why)
    return member_list.identify(node, listed.members, member_list.health_of(host, node, answers))


def _members_before(host: Host, node: Node, subject: Member) -> list[ClusterMember]:
    """Return the best available list before the removal. It is empty if no cluster is known."""
    answers = probe_capable(State(host, node))
    members = _read_members(host, node, answers)
    if isinstance(members, Waiting):
        members = _guess_members(host, node, answers)
    # The blocks of a node that leaves do not affect the remaining members.
    blocked = () if subject.key == node.key else node.blocked
    reaches = _paths_without(host, node, subject, answers)
    return [
        replace(one, cut=one.key is None or one.key in blocked, reaches=reaches.get(one.key))
        for one in members
    ]


def _paths_without(
    host: Host, node: Node, subject: Member, answers: Answers
) -> dict[SigningKey | None, frozenset[SigningKey]]:
    """Return the members that each other member reaches. A silent subject connects nobody."""
    staying = [member for member in answers if member.key not in (subject.key, node.key)]
    is_running = subject.key == node.key or subject in answers
    replies = reach_exchange.ask(host, node, staying if is_running and len(staying) > 1 else ())
    return {
        member.key: frozenset(path.member for path in reply.paths if path.kind is not PathKind.NONE)
        for member, reply in replies.items()
    }


def _guess_members(host: Host, node: Node, answers: Answers) -> tuple[ClusterMember, ...]:
    """Return a cautious estimate of the list, for when no etcd gives a list (R1)."""
    if _in_cluster(State(host)):
        known = member_list.best_known(host, local_status.status(host), ())
        # No member is healthy without a leader.
        members = member_list.identify(node, known.members, {})
        record = save_received.current_record(State(host))
        if known.source is Source.RECORD and record and record.state is RecordState.EXISTING:
            # One member may be a learner, and the record does not say which. That has the same
            # effect on the quorum as an additional voter that is unreachable.
            placeholder = ClusterMember(
                id=EtcdMemberId(0), name="", address=IPv6Address(0), learner=False
            )
            members += (placeholder,)
        return members
    if not any(answer.stage is Stage.FORMED for answer in answers.values()):
        return ()
    possible = [
        EtcdMember(id=0, peer_urls=(etcd_ids.peer_url(member.address),))
        for member in node.view.members
        if member.capable
        and member.key != node.key
        and (member not in answers or answers[member].stage is not Stage.IDLE)
    ]
    return member_list.identify(node, possible, member_list.health_of(host, node, answers))
