"""A removed member's place in etcd: the gates before, the end of it after, and what is enforced.

Rules:
(R1) The gates are looked at before anything is signed or cut; of two voters the one that goes is
     taken out there and then, while both still carry the change. By votes and by a block its peer
     goes before its place can: so goes neither of two.
(R2) Otherwise etcd is told last: the removal counts, the peer is gone, then `member remove`.
(R3) Any tend that holds a counting removal finishes what is left of it; nobody else takes a member
     out. A removal that is local leaves etcd alone.
(R4) What is not enforced yet is said, with what it waits for, until it is.
(R5) Whoever knows of its own removal runs no etcd.
(R6) Without a quorum nobody sees what is removed beyond a cut. So of those who may remove a voter
     by right the one nearest to the founder does; another only while it hears the nearer ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from ipaddress import IPv6Address
from typing import NoReturn

from msgspec import Struct
from msgspec.structs import replace

from keel.errors import KeelError, Refused
from keel.mesh.channel import broadcast
from keel.mesh.etcdbackup import daily
from keel.mesh.etcdca import revocation
from keel.mesh.etcdca.healthprobe import Answers, probe_capable
from keel.mesh.etcdcluster import memberlist, quorumpolicy
from keel.mesh.etcdcluster.memberlist import NoQuorum, Source, endpoints
from keel.mesh.etcdcluster.quorumpolicy import ClusterMember, Override, QuorumImpact
from keel.mesh.etcdconf import localetcd, localstatus, prestart
from keel.mesh.etcdconf.localetcdplan import DATA_LOST
from keel.mesh.etcdmsg import savereceived
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import Cluster, RecordState, Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, name_of
from keel.mesh.membership.recordbuilder import Right, right_to_remove
from keel.mesh.membership.records import Admission, Genesis, Removal, SelfRecord, Vote
from keel.mesh.node import removed, store
from keel.mesh.node.pendingchange import Means
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Deadline, Host
from keel.ports.etcd import DataState, EtcdMember
from keel.ports.etcdids import peer_url
from keel.types import Capability, EtcdMemberId, SigningKey
from keel.unitnames import ETCD_UNIT

NAME = "expulsion"
SETTLE_SECONDS = 20.0
"""What a removal waits for etcd itself: where the one that went was the leader, another is elected
once its peer is gone everywhere."""
PAUSE_SECONDS = 2.0
SOON = timedelta(minutes=10)
"""So long after a removal the tend looks every few seconds for the quorum that it takes."""


class Enforced(Struct, frozen=True, kw_only=True):
    """What holds now of a removal, in sentences, and what does not yet."""

    holds: tuple[str, ...] = ()
    waiting: tuple[Waiting, ...] = ()


def check_removal(
    host: Host,
    node: Node,
    subject: Member,
    consent: Override | None = None,
    *,
    command: str,
    means: Means = Means.REMOVAL,
) -> tuple[str, ...]:
    """Pass the gates of a removal before its window opens; what the operator has to know first.
    Refused (removal-etcd-auth, removal-no-quorum, removal-ends-cluster, removal-one-voter,
    removal-beside-another). Changes nothing but with consent to one voter: that member is out of
    etcd's list when this returns (R1). `command`: what was typed, without its options of
    consent."""
    if means is Means.BLOCK and not _in_cluster(State(host)):
        return ()
    if not (_was_capable(node, subject.key) or subject.address in _recorded(host)):
        return ()
    seats = _view_before(host, node, subject)
    found = quorumpolicy.impact_of(seats, subject.address)
    if found is QuorumImpact.ONE_VOTER and means is not Means.REMOVAL:
        found = QuorumImpact.ENDS_CLUSTER  # its peer goes now, its place only once it counts
    if consent in (None, Override()) and found in quorumpolicy.SILENCE:
        _refuse_barred(host, subject.display)
    quorumpolicy.refuse(found, seats, subject.address, consent or Override(), command=command)
    if means is Means.BLOCK and found is QuorumImpact.OPEN:
        return ()
    if found is QuorumImpact.NO_QUORUM and means is not Means.BLOCK:
        _refuse_beside_another(host, node, seats, subject, consent or Override())
    told = quorumpolicy.warnings(found, seats, subject.address)
    if not host.dry_run and any(one.address == subject.address for one in seats):
        daily.before_change(host)
    if found is QuorumImpact.ONE_VOTER and not host.dry_run:
        _take_out_now(host, seats, subject)
    return told


def leave_last_of_two(host: Host, node: Node) -> None:
    """For a member that goes, while its etcd still runs: where another one was removed since the
    gates, R1 holds for this one now. The others know that it goes, and answer nothing else. `node`
    is as it was before."""
    me = node.view.by_key(node.key)
    seats = _take_view(host, node, {}) if _in_cluster(State(host)) else ()
    if me is None or isinstance(seats, Waiting):
        return
    voters = [one.address for one in seats if not one.learner]
    if len(voters) == 2 and me.address in voters:
        _take_out_now(host, seats, me)


def _refuse_barred(host: Host, name: str) -> None:
    """An etcd that refuses keel says nothing of the voters: they may all serve."""
    if localstatus.ask_local(host).barred:
        raise Refused(
            "removal-etcd-auth",
            f"etcd's users are enabled, and it refuses keel: it would not take {name} out",
            "`etcdctl --user root auth disable`, then the same command again; nothing has changed",
        )


def _refuse_beside_another(
    host: Host, node: Node, seats: Sequence[ClusterMember], subject: Member, consent: Override
) -> None:
    """R6; whoever leaves does so by its own word."""
    me = node.view.by_key(node.key)
    if me is None or subject.key == me.key or consent.end_cluster:
        return
    needed = quorumpolicy.needed_besides(seats, subject.address)
    able = {
        one: seat.name
        for one in store.others(node)
        if one.key != subject.key and (one.distance, one.key) < (me.distance, me.key)
        for seat in needed
        if seat.key
        and seat.key != one.key
        and right_to_remove(node.roster, one.key, seat.key) is not Right.NONE
    }
    heard = broadcast.answered(broadcast.ping(host, node, able))
    for one, name in able.items():
        if one not in heard:
            raise Refused(
                "removal-beside-another",
                f"{one.display} cannot be asked, and may remove {name} meanwhile: without both,"
                " etcd could never have a leader again",
                f"bring {one.display} back; or see to it that nobody removes a member there, then"
                " type the same command with `--end-cluster` besides",
            )


def finish_removal(host: Host, node: Node, key: SigningKey, name: str) -> Enforced:
    """What a removal comes to in etcd, once it counts and the peer is gone: done now as far as it
    can be, the rest by the tends. Never fails: what could not be done is among the waiting."""
    if key not in node.view.removed or not _was_capable(node, key):
        return Enforced()
    holds: list[str] = []
    waiting: list[Waiting] = []
    for part in (_end_place, _end_certificates):
        try:
            found = part(host, node, key, name)
        except KeelError as error:
            found = Waiting(what=f"{name} in etcd", waiting_for="the timer", why=error.summary())
        if isinstance(found, Waiting):
            waiting.append(found)
        else:
            holds.append(found)
    kick_tend(host)
    return Enforced(holds=tuple(holds), waiting=tuple(waiting))


def take_out_removed(state: State) -> StepResult:
    """Take out of etcd's list whoever a counting removal names (R3)."""
    host, node = state.host, state.node
    did: list[str] = []
    waiting: tuple[Waiting, ...] = ()
    while _in_cluster(state) and _is_listed(host, node):  # each step makes the list shorter
        answers = probe_capable(State(host, node))  # the members' words decide who may go
        seats = _take_view(host, node, answers)
        if isinstance(seats, Waiting):
            return waits(NAME, seats, is_open=_is_fresh(host, node))
        due, waiting = quorumpolicy.plan(seats)
        if not due:
            break
        first, what = due[0], quorumpolicy.end_of(due[0].name)
        stuck = memberlist.remove(host, first.id, endpoints(answers), what)
        if isinstance(stuck, Waiting):
            return waits(NAME, stuck, *waiting, is_open=True)
        did.append(f"{first.name} was removed from the mesh")
    if waiting:
        return waits(NAME, *waiting, is_open=_is_fresh(host, node))
    if did:
        return done(NAME, "; ".join(did), is_open=True)
    return nothing(NAME, "nobody who was removed is listed")


def _is_listed(host: Host, node: Node) -> bool:
    """Whether somebody removed may be in etcd's list, by this node's own etcd."""
    gone = quorumpolicy.removed_addresses(node.roster, node.view)
    if not gone:
        return False
    found = memberlist.read_list(host)
    return isinstance(found, NoQuorum) or any(one.address in gone for one in found.members)


def stop_removed(host: Host, node: Node) -> NoReturn:
    """What is left to do on a node that knows of its own removal: its etcd is stopped, and Refused
    says what to do (R5). On one member's word alone a voter stays up."""
    if node.key in node.view.removed and localetcd.is_installed(host):
        host.overlay.stop()
    raise removed.refusal(host)


def refuse_unlisted(host: Host, node: Node) -> None:
    """Refused on a member that etcd's own list has no more, though the mesh has it: a person took
    it out, or its removal is half done. Asked only while its own etcd does not run."""
    cluster = files.load_cluster(host)
    if host.units.state(ETCD_UNIT).active == "active":
        return
    if cluster.stage is Stage.STARTING:
        _refuse_lost(host, node, cluster)
    if cluster.stage is not Stage.FORMED:
        return
    answers = probe_capable(State(host, node))
    found = memberlist.read_list(host, endpoints(answers))
    if isinstance(found, NoQuorum) or memberlist.by_address(found.members, node.address):
        return
    raise Refused(
        "etcd-member-removed",
        "etcd's list has this member no more, so its etcd would end at once",
        "`keel mesh etcd recover --replace` gives it a new place in the cluster",
    )


def _refuse_lost(host: Host, node: Node, cluster: Cluster) -> None:
    """The guard's refusal (start-data-missing), told where people look: this member started once,
    and its data is gone."""
    record = savereceived.current_record(State(host))
    absent = host.overlay.data_state() is not DataState.PRESENT
    later = record is not None and record.state is RecordState.EXISTING
    if record is None or not (later and absent and prestart.begun(host, cluster)):
        return
    asked = savereceived.wants_replacement(host, node.key)
    if not asked and prestart.served(host.etcd_at, record, node.address):
        raise Refused(
            "etcd-data-missing", "this member served before, and its data is gone", DATA_LOST
        )


def _end_place(host: Host, node: Node, key: SigningKey, name: str) -> str | Waiting:
    """Its place in etcd's list, as far as this node can end it."""
    if not _in_cluster(State(host)):
        return f"etcd: the cluster's members take {name} out of their list by themselves"
    host.console.waiting(f"taking {name} out of etcd's list of members")
    deadline = Deadline.after(host.clock, SETTLE_SECONDS)
    found = take_out_removed(State(host, node))
    while found.waiting and not deadline.passed(host.clock):
        host.clock.sleep(PAUSE_SECONDS)
        found = take_out_removed(State(host, node))
    address = node.roster.founding.address_of(key)
    mine = next((one for one in found.waiting if name in one.what), None)
    if mine is not None or found.waiting:
        return mine or found.waiting[0]
    record = savereceived.current_record(State(host))
    was = record is not None and address in record.members
    return f"etcd: {name} is {'out of' if was else 'not in'} the list of members"


def _end_certificates(host: Host, node: Node, key: SigningKey, name: str) -> str | Waiting:
    """Its certificates: revoked here on the signer, asked of the signer elsewhere."""
    if State(host).authority is not None:
        with store.locked(host, "the mesh"):
            number = revocation.revoke(host, node, key, Reason.CESSATION)
        return f"etcd: CRL {number} revokes the certificates of {name}"
    answer = revocation.ask_signer(host, node, key)
    if isinstance(answer, Waiting):
        return answer
    return f"etcd: the signer's CRL {answer} revokes the certificates of {name}"


def _take_out_now(host: Host, seats: Sequence[ClusterMember], subject: Member) -> None:
    """R1; Refused when it did not go, with the mesh as it was. A leader that takes itself out hears
    that the leader changed, before the list shows that it went."""
    mine = next(one for one in seats if one.address == subject.address)
    other = [one.address for one in seats if one.address != subject.address]
    deadline, what = Deadline.after(host.clock, SETTLE_SECONDS), quorumpolicy.end_of(mine.name)
    while isinstance(stuck := memberlist.remove(host, mine.id, other, what), Waiting):
        if deadline.passed(host.clock):
            raise Refused(
                "removal-not-taken-out",
                f"etcd did not take {subject.display} out: {stuck.why}",
                "look at `keel mesh etcd status`, then run this again: the mesh is as it was",
            )
        host.console.waiting(f"taking {subject.display} out of etcd's list of members")
        host.clock.sleep(PAUSE_SECONDS)
    host.console.say(
        f"should {subject.display} stay in the mesh, because this is undone or cut off:"
        f" `keel mesh etcd recover --replace` on {subject.display} brings it back into etcd"
    )


def _is_fresh(host: Host, node: Node) -> bool:
    """Whether somebody was removed a moment ago: what stands in the way then soon does not. When a
    record was signed is its signer's word, and may be any time."""
    now = host.clock.now()
    return any(
        isinstance(entry.body, Removal | Vote) and abs(now - entry.body.time) < SOON
        for entry in node.roster.entries.values()
    )


def _was_capable(node: Node, key: SigningKey) -> bool:
    """Whether it ever said that it can run etcd, or whoever admitted it did."""
    bodies = (node.roster.founding.genesis, *(one.body for one in node.roster.entries.values()))
    return any(
        one.ed25519 == key and one.capability is Capability.ETCD
        for one in bodies
        if isinstance(one, Genesis | Admission | SelfRecord)
    )


def _in_cluster(state: State) -> bool:
    return state.cluster.stage is not Stage.IDLE


def _recorded(host: Host) -> tuple[IPv6Address, ...]:
    """The members by the newest cluster record."""
    record = savereceived.current_record(State(host))
    return record.members if record is not None else ()


def _take_view(host: Host, node: Node, answers: Answers) -> tuple[ClusterMember, ...] | Waiting:
    """etcd's list with what the members say of themselves."""
    found = memberlist.read_list(host, endpoints(answers))
    if isinstance(found, NoQuorum):
        what = quorumpolicy.end_of(_missed(host, node))
        return Waiting(what=what, waiting_for="the cluster's leader", why=found.why)
    return memberlist.seats(host, node, found.members, answers)


def _view_before(host: Host, node: Node, subject: Member) -> tuple[ClusterMember, ...]:
    """The best list that there is before `subject` goes, with who is cut off; () when this node
    knows of no cluster."""
    answers = probe_capable(State(host, node))
    found = _take_view(host, node, answers)
    if isinstance(found, Waiting):
        found = _unled(host, node) if _in_cluster(State(host)) else _by_word(host, node, answers)
    reached = {  # this node's blocks end when it goes itself
        one.address
        for one in node.view.members
        if one.key not in node.blocked or subject.key == node.key
    }
    return tuple(replace(one, cut=one.address not in reached) for one in found)


def _unled(host: Host, node: Node) -> tuple[ClusterMember, ...]:
    """Without a leader nobody is healthy."""
    known = memberlist.known(host, localstatus.status(host), ())
    found, record = (
        quorumpolicy.seats_of(node.roster, node.view, known.members, {}),
        savereceived.current_record(State(host)),
    )
    if known.source is Source.RECORD and record and record.state is RecordState.EXISTING:
        # One of a grown cluster's members may be a learner, and no record tells which. That is as
        # bad as one voter more that is cut off: etcd takes one learner at a time.
        nobody, nowhere = EtcdMemberId(0), IPv6Address(0)
        doubt = ClusterMember(id=nobody, name="", address=nowhere, learner=False)
        return (*found, doubt)
    return found


def _by_word(host: Host, node: Node, answers: Answers) -> tuple[ClusterMember, ...]:
    """Whoever says that it is in the cluster, and whoever is silent: it may be."""
    if not any(one.stage is Stage.FORMED for one in answers.values()):
        return ()
    able = [
        EtcdMember(id=0, peer_urls=(peer_url(member.address),))
        for member in node.view.members
        if member.capability is Capability.ETCD
        and member.key != node.key
        and (member not in answers or answers[member].stage is not Stage.IDLE)
    ]
    return memberlist.seats(host, node, able, answers)


def _missed(host: Host, node: Node) -> str:
    """Who of the removed is a member by the newest record; etcd itself can't be asked."""
    gone = quorumpolicy.removed_addresses(node.roster, node.view)
    listed = [one for one in _recorded(host) if one in gone]
    return ", ".join(name_of(node.roster, gone[one]) for one in listed) or "a removed member"
