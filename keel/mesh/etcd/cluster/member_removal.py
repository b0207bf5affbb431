"""What a removal from the mesh does in etcd: the checks before it, and `member remove` after it.

etcd comes last, once the removal counts and the WireGuard peer is gone; any member's tend finishes
it. With just two voters etcd comes first, while both can still agree. A local block leaves etcd's
list alone.
"""

from collections.abc import Sequence
from datetime import timedelta
from ipaddress import IPv6Address

from msgspec import Struct

from keel.errors import KeelError, PeerError, Refused
from keel.mesh.channel import broadcast
from keel.mesh.etcd import ids as etcd_ids
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca import revocation
from keel.mesh.etcd.ca.health_probe import Answers, probe_capable
from keel.mesh.etcd.cluster import member_list, quorum_policy
from keel.mesh.etcd.cluster.member_list import NoQuorum, Source, endpoints
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, Override, QuorumImpact
from keel.mesh.etcd.errors import DISABLE_USERS
from keel.mesh.etcd.local import plan as local_plan, start_guard, status as local_status
from keel.mesh.etcdmsg import savereceived
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import RecordState, Stage
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.record_builder import Right, right_to_remove
from keel.mesh.membership.records import Admission, Genesis, Removal, SelfRecord, Vote
from keel.mesh.node import store, units
from keel.mesh.node.pending_change import Means
from keel.mesh.node.store import Node
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Deadline, Host, attempts
from keel.ports.etcd import EtcdMember
from keel.ports.local_etcd import DataState
from keel.record_types import replace
from keel.types import Capability, EtcdMemberId, SigningKey
from keel.unit_names import ETCD_UNIT

SETTLE_SECONDS = 20.0  # how long a removal waits for etcd, which may have to elect another leader
PAUSE_SECONDS = 2.0
SOON = timedelta(minutes=10)  # for this long after a removal, the tend retries every few seconds


class Enforced(Struct, frozen=True, kw_only=True):
    """Sentences on the parts of a removal that are in force, and the parts that wait."""

    holds: tuple[str, ...] = ()
    waiting: tuple[Waiting, ...] = ()


def check_removal(
    host: Host,
    node: Node,
    subject: Member,
    override: Override | None = None,
    *,
    command: str,
    means: Means = Means.REMOVAL,
) -> tuple[str, ...]:
    """Refuse a removal that endangers the quorum; else save a snapshot and return warnings. One of
    two voters is out of etcd's list on return. `command`: as typed, without override options."""
    state, override = State(host, node), override or Override()
    if means is Means.BLOCK and not _in_cluster(state):
        return ()
    if not (_was_capable(node, subject.key) or subject.address in recorded(state)):
        return ()
    members = _members_before(host, node, subject)
    impact = quorum_policy.impact_of(members, subject.address)
    if impact is QuorumImpact.ONE_VOTER and means is not Means.REMOVAL:
        impact = QuorumImpact.ENDS_CLUSTER  # a vote or a block cuts the peer before etcd is told
    voters_seem_down = impact in (QuorumImpact.NO_QUORUM, QuorumImpact.ENDS_CLUSTER)
    if voters_seem_down and override == Override() and local_status.ask_local(host).barred:
        raise Refused(
            "removal-etcd-auth",
            f"etcd's users are enabled, and it refuses keel: {subject.display} cannot be taken out",
            f"{DISABLE_USERS}, then the same command again; nothing has changed",
        )
    quorum_policy.refuse(impact, members, subject.address, override, command=command)
    if means is Means.BLOCK and impact is QuorumImpact.OPEN:
        return ()
    if impact is QuorumImpact.NO_QUORUM and means is not Means.BLOCK and not override.end_cluster:
        _refuse_concurrent(host, node, members, subject)
    if impact is not QuorumImpact.NOT_LISTED and not host.dry_run:
        daily.before_change(host)
        if impact is QuorumImpact.ONE_VOTER:
            _take_out_now(host, members, subject)
    return quorum_policy.warnings(impact, members, subject.address)


def leave_last_of_two(host: Host, node: Node) -> None:
    """Take this leaving node out of etcd if another removal has made it one of two voters since
    check_removal. `node` is from before the leave; the others answer no probe by now."""
    me = node.me
    members = _read_members(host, node, {}) if _in_cluster(State(host)) else ()
    if me is None or isinstance(members, Waiting):
        return
    voters = [member.address for member in members if not member.learner]
    if len(voters) == 2 and me.address in voters:
        _take_out_now(host, members, me)


def _refuse_concurrent(
    host: Host, node: Node, members: Sequence[ClusterMember], subject: Member
) -> None:
    """Two removals on either side of a partition could end the cluster together. So the member
    nearest to the founder may go ahead, and any other only while it reaches the nearer ones."""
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
                f"{peer.display} cannot be asked, and may remove {name} meanwhile: without both,"
                " etcd could never have a leader again",
                f"bring {peer.display} back; or see to it that nobody removes a member there, then"
                " type the same command with `--end-cluster` besides",
            )


def finish_removal(host: Host, node: Node, key: SigningKey, name: str) -> Enforced:
    """Take a removed member out of etcd and revoke it. Never raises: the tend does what waits."""
    if key not in node.view.removed or not _was_capable(node, key):
        return Enforced()
    holds: list[str] = []
    waiting: list[Waiting] = []
    for part in (_take_out, _revoke):
        try:
            result = part(host, node, key, name)
        except KeelError as error:
            result = Waiting(what=f"{name} in etcd", waiting_for="the timer", why=error.summary())
        if isinstance(result, Waiting):
            waiting.append(result)
        else:
            holds.append(result)
    units.kick_tend(host)
    return Enforced(holds=tuple(holds), waiting=tuple(waiting))


def take_out_removed(state: State, *, ask_others: bool = False) -> StepResult:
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
        first, what = due[0], quorum_policy.end_of(due[0].name)
        result = member_list.remove(host, first.id, endpoints(answers), what)
        if isinstance(result, Waiting):
            return waits(result, *waiting, is_open=True)
        notes.append(f"{first.name} was removed from the mesh")
    if waiting:
        return waits(*waiting, is_open=_removed_lately(host, node))
    if notes:
        return done("; ".join(notes), is_open=True)
    return nothing("nobody who was removed is listed")


def _may_list_removed(host: Host, node: Node, *, ask_others: bool) -> bool:
    gone = quorum_policy.removed_addresses(node.roster, node.view)
    if not gone:
        return False
    listed = member_list.read_list(host)
    if isinstance(listed, NoQuorum):
        record = savereceived.current_record(State(host))
        return ask_others or record is None or any(address in gone for address in record.members)
    return any(member.address in gone for member in listed.members)


def refuse_unlisted(host: Host, node: Node) -> None:
    """Raise the reason if this node's stopped etcd needs a new place: its data is gone, or etcd's
    list no longer has it."""
    state = State(host, node)
    cluster = state.cluster
    if host.units.state(ETCD_UNIT).active == "active":
        return
    if cluster.stage is Stage.STARTING:  # the guard refuses too, but only the journal shows that
        record = savereceived.current_record(state)
        if (
            record is not None
            and record.state is RecordState.EXISTING
            and host.overlay.data_state() is not DataState.PRESENT
            and start_guard.started_before(host, cluster)
            and not savereceived.wants_replacement(host, node.key)
            and start_guard.served_before(host.etcd_at, record, node.address)
        ):
            why = "this member served before, and its data is gone"
            raise Refused("etcd-data-missing", why, local_plan.DATA_LOST)
    elif cluster.stage is Stage.FORMED:
        listed = member_list.read_list(host, endpoints(probe_capable(State(host, node))))
        if isinstance(listed, NoQuorum) or member_list.by_address(listed.members, node.address):
            return
        raise Refused(
            "etcd-member-removed",
            "etcd's list has this member no more, so its etcd would end at once",
            "`keel mesh etcd recover --replace` gives it a new place in the cluster",
        )


def _take_out(host: Host, node: Node, key: SigningKey, name: str) -> str | Waiting:
    if not _in_cluster(State(host)):
        return f"etcd: the cluster's members take {name} out of their list by themselves"
    host.console.waiting(f"taking {name} out of etcd's list of members")
    for _ in attempts(host.clock, SETTLE_SECONDS, pause=PAUSE_SECONDS):
        waiting = take_out_removed(State(host, node), ask_others=True).waiting
        if not waiting:
            was_listed = node.roster.founding.address_of(key) in recorded(State(host))
            return f"etcd: {name} is {'out of' if was_listed else 'not in'} the list of members"
    what = quorum_policy.end_of(node.name_of(key))
    return next((wait for wait in waiting if wait.what == what), replace(waiting[0], what=what))


def _revoke(host: Host, node: Node, key: SigningKey, name: str) -> str | Waiting:
    if State(host).authority is not None:
        with store.locked(host):
            number = revocation.revoke(host, node, key, Reason.CESSATION)
        return f"etcd: CRL {number} revokes the certificates of {name}"
    try:
        answer = revocation.ask_signer(host, node, key)
    except PeerError as error:
        return f"etcd: the signer revoked nothing: {error.text}"
    if isinstance(answer, Waiting):
        return answer
    return f"etcd: the signer's CRL {answer} revokes the certificates of {name}"


def _take_out_now(host: Host, members: Sequence[ClusterMember], subject: Member) -> None:
    """Retries: a leader that removes itself gets "leader changed" before the list shows it."""
    leaver = next(member for member in members if member.address == subject.address)
    others = [member.address for member in members if member.address != subject.address]
    deadline, what = Deadline.after(host.clock, SETTLE_SECONDS), quorum_policy.end_of(leaver.name)
    while isinstance(result := member_list.remove(host, leaver.id, others, what), Waiting):
        if deadline.passed(host.clock):
            raise Refused(
                "removal-not-taken-out",
                f"etcd did not take {subject.display} out: {result.why}",
                "look at `keel mesh etcd status`, then run this again: the mesh is as it was",
            )
        host.console.waiting(f"taking {subject.display} out of etcd's list of members")
        host.clock.sleep(PAUSE_SECONDS)
    host.console.say(
        f"should {subject.display} stay in the mesh, because this is undone or cut off:"
        f" `keel mesh etcd recover --replace` on {subject.display} brings it back into etcd"
    )


def _removed_lately(host: Host, node: Node) -> bool:
    """Whether a removal was signed lately. Its time is its author's claim, even a future one."""
    signed: list[Removal | Vote] = [*node.roster.bodies(Removal), *node.roster.bodies(Vote)]
    return any(abs(host.clock.now() - body.time) < SOON for body in signed)


def _was_capable(node: Node, key: SigningKey) -> bool:
    """Whether any record ever said that this node can run etcd."""
    bodies = (node.roster.founding.genesis, *(e.body for e in node.roster.entries.values()))
    return any(
        body.ed25519 == key and body.capability is Capability.ETCD
        for body in bodies
        if isinstance(body, Genesis | Admission | SelfRecord)
    )


def _in_cluster(state: State) -> bool:
    return state.cluster.stage is not Stage.IDLE


def recorded(state: State) -> tuple[IPv6Address, ...]:
    record = savereceived.current_record(state)
    return record.members if record is not None else ()


def _read_members(host: Host, node: Node, answers: Answers) -> tuple[ClusterMember, ...] | Waiting:
    listed = member_list.read_list(host, endpoints(answers))
    if isinstance(listed, NoQuorum):
        gone = quorum_policy.removed_addresses(node.roster, node.view)
        names = [node.name_of(gone[at]) for at in recorded(State(host)) if at in gone]
        what = quorum_policy.end_of(", ".join(names) or "a removed member")
        return Waiting(what=what, waiting_for="the cluster's leader", why=listed.why)
    return member_list.identify(node, listed.members, member_list.health_of(host, node, answers))


def _members_before(host: Host, node: Node, subject: Member) -> list[ClusterMember]:
    """The best list available before `subject` goes; empty if this node knows of no cluster."""
    answers = probe_capable(State(host, node))
    members = _read_members(host, node, answers)
    if isinstance(members, Waiting):
        members = _guess_members(host, node, answers)
    blocked = () if subject.key == node.key else node.blocked  # its blocks leave with it
    return [replace(member, cut=member.key is None or member.key in blocked) for member in members]


def _guess_members(host: Host, node: Node, answers: Answers) -> tuple[ClusterMember, ...]:
    """A cautious list for when no etcd gives one."""
    if _in_cluster(State(host)):
        known = member_list.best_known(host, local_status.status(host), ())
        members = member_list.identify(node, known.members, {})  # none is healthy without a leader
        record = savereceived.current_record(State(host))
        if known.source is Source.RECORD and record and record.state is RecordState.EXISTING:
            # One member may be a learner, and the record does not tell which. That is as bad as
            # one more voter that is cut off.
            nobody, nowhere = EtcdMemberId(0), IPv6Address(0)
            members += (ClusterMember(id=nobody, name="", address=nowhere, learner=False),)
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
