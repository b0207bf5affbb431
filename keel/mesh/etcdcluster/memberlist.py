"""etcd's list of members: who is in the cluster, and the only changes of it.

Rules:
(C1) The list is read first, linearizably: what is so already is not asked for again.
(C2) A change whose answer is lost may have been made: the list is read again and says so.
(C3) A change is asked of this node's own etcd, or of the first other one that serves; a promotion
     of the leader, because a follower hides the reason of a refusal.
(C4) Members are found by the address in their peer URL, or by ID; never by a URL's text.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.errors import EtcdError
from keel.mesh.etcdca.healthprobe import Answers
from keel.mesh.etcdcluster import quorumpolicy
from keel.mesh.etcdcluster.quorumpolicy import ClusterMember
from keel.mesh.etcdcluster.scaleplan import ONE_AT_A_TIME
from keel.mesh.etcdconf import datahash, localstatus
from keel.mesh.etcdconf.localetcdplan import BARRED
from keel.mesh.etcdmsg import savereceived
from keel.mesh.etcdstate import RecordState
from keel.mesh.etcdstate.learnerlog import EtcdHealth
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node
from keel.outcome import Waiting
from keel.ports import Host
from keel.ports.etcd import EtcdApi, EtcdMember, EtcdStatus
from keel.ports.etcderrors import NAMELESS, Cause, cause_of, corrupt_members
from keel.ports.etcdids import member_id, peer_url
from keel.types import LOCALHOST

LOOK_SECONDS = 6.0
"""A linearizable read takes two round trips; whoever is cut off never answers."""
MOST_ASKED = 2
"""Voters that are asked in place of this node's own etcd."""
REFUSALS = {
    Cause.UNHEALTHY: "etcd waits until every voter has been connected for five seconds",
    Cause.NOT_IN_SYNC: "etcd itself says that it has not caught up",
    Cause.TOO_MANY_LEARNERS: ONE_AT_A_TIME,
}
"""etcd's own. Whoever asks looks first: these come of what changed just now."""

Members = tuple[EtcdMember, ...]


class Source(StrEnum):
    """Whose word the list is, the best first."""

    ETCD = "etcd"
    STALE = "stale"
    """This member's own copy: there is no leader to ask."""
    RECORD = "record"
    """The signer's newest record; it does not tell learners from voters."""
    NONE = "none"


class MemberList(Struct, frozen=True, kw_only=True):
    """The members, and where that was read. `leader`: its ID, 0 when none is known; `corrupt`: the
    IDs whose data etcd calls so. By a record the ID of one that came later is 0."""

    members: Members = ()
    source: Source = Source.NONE
    at: IPv6Address = LOCALHOST
    leader: int = 0
    corrupt: frozenset[int] = frozenset()

    @property
    def leader_at(self) -> IPv6Address:
        """Where the leader is asked."""
        found = by_id(self.members, self.leader)
        return self.at if found is None or found.address is None else found.address


class NoQuorum(Struct, frozen=True, kw_only=True):
    """No etcd that could be asked has a leader."""

    why: str


def read_list(host: Host, others: Iterable[IPv6Address] = ()) -> MemberList | NoQuorum:
    """etcd's list, linearizably read, from this node's own etcd or from the first of the others
    that serves it."""
    return _read(host, (LOCALHOST, *others))


def known(host: Host, own: EtcdStatus | None, voters: Iterable[IPv6Address]) -> MemberList:
    """The best list that there is: true also with this node's own etcd down, without a quorum, and
    on a member that is cut off. `own`: what this node's etcd just said; `voters`: the others whose
    keel just said that theirs serves, asked only when the own one has no list."""
    if own is not None and own.members is not None:
        return _served(own, own.members, LOCALHOST)
    found = _read(host, list(voters)[:MOST_ASKED])
    if isinstance(found, MemberList):
        return found
    if own is not None:
        with contextlib.suppress(EtcdError):  # a learner does not say, nor one about to stop
            copy = host.etcd_at(LOCALHOST).listed(timeout_seconds=LOOK_SECONDS)
            return MemberList(members=copy, source=Source.STALE)
    record = savereceived.current_record(State(host))
    if record is None:
        return MemberList()
    is_new = record.state is RecordState.NEW
    return MemberList(
        members=tuple(
            EtcdMember(id=member_id(one, record.token) if is_new else 0, peer_urls=(peer_url(one),))
            for one in record.members
        ),
        source=Source.RECORD,
    )


def _read(host: Host, places: Iterable[IPv6Address]) -> MemberList | NoQuorum:
    why = "no etcd was asked"
    for at in places:
        try:
            status = host.etcd_at(at).look(timeout_seconds=LOOK_SECONDS)
        except EtcdError as error:
            why = BARRED.why if cause_of(error) is Cause.BARRED else error.summary()
            continue
        if status.members is not None:
            return _served(status, status.members, at)
        why = "it is a learner" if status.learner else "it has no leader"
    return NoQuorum(why=why)


def _served(status: EtcdStatus, members: Members, at: IPv6Address) -> MemberList:
    corrupt = corrupt_members(status.errors)
    return MemberList(
        members=members, source=Source.ETCD, at=at, leader=status.leader, corrupt=corrupt
    )


def add(
    host: Host, address: IPv6Address, others: Iterable[IPv6Address], what: str
) -> Members | Waiting:
    """The list with the member at that address in it, which comes as a learner; or what `what`
    waits for instead."""
    return _change(
        host,
        others,
        lambda api: api.add_learner(peer_url(address)),
        lambda members: by_address(members, address) is not None,
        what,
    )


def promote(
    host: Host, member_id: int, others: Iterable[IPv6Address], what: str
) -> Members | Waiting:
    """The same with this learner as a voter. keel's own gate comes first: etcd promotes dead
    ones."""
    return _change(
        host,
        others,
        lambda api: api.promote(member_id),
        lambda members: any(m.id == member_id and not m.learner for m in members),
        what,
        of_leader=True,
    )


def remove(
    host: Host, member_id: int, others: Iterable[IPv6Address], what: str
) -> Members | Waiting:
    """The same without this member."""
    return _change(
        host,
        others,
        lambda api: api.remove(member_id),
        lambda members: by_id(members, member_id) is None,
        what,
    )


def endpoints(answers: Answers) -> tuple[IPv6Address, ...]:
    """Whose etcd can be asked when this node's own can't."""
    return tuple(member.address for member, one in answers.items() if one.sees_leader)


def hearing(host: Host, node: Node, answers: Answers) -> tuple[Member, ...]:
    """Whose etcd hears a leader, this node's too."""
    said = _said(host, node, answers)
    return tuple(
        one for one in node.view.members if (etcd := said.get(one.address)) and etcd.leader
    )


def seats(
    host: Host, node: Node, listed: Iterable[EtcdMember], answers: Answers
) -> tuple[ClusterMember, ...]:
    """The members with what their nodes say of their etcds."""
    return quorumpolicy.seats_of(node.roster, node.view, listed, _said(host, node, answers))


def _said(host: Host, node: Node, answers: Answers) -> dict[IPv6Address, EtcdHealth | None]:
    own = localstatus.health(host)
    return {node.address: own, **{member.address: one.etcd for member, one in answers.items()}}


def disarm_gone(host: Host, found: MemberList) -> tuple[int, ...]:
    """Take back the alarms of members that are in the list no more: their data is nobody's, and
    while one stands etcd writes nothing anywhere. One that names nobody goes once all voters have
    the same data. Whose were taken back."""
    gone = sorted(one for one in found.corrupt if by_id(found.members, one) is None)
    if NAMELESS in gone and not datahash.agree(datahash.ask(host, found.members)):
        gone.remove(NAMELESS)
    done = []
    for one in gone:
        try:
            host.etcd_at(found.at).disarm(one)
        except EtcdError:
            continue  # the next pass sees it again
        done.append(one)
    return tuple(done)


def by_address(members: Members, address: IPv6Address) -> EtcdMember | None:
    return next((m for m in members if m.address == address), None)


def by_id(members: Members, member_id: int) -> EtcdMember | None:
    return next((m for m in members if m.id == member_id), None)


def addresses(members: Members) -> tuple[IPv6Address, ...]:
    """Exactly the members', in order: what a record lists."""
    return tuple(sorted(m.address for m in members if m.address is not None))


def _change(
    host: Host,
    others: Iterable[IPv6Address],
    ask: Callable[[EtcdApi], object],
    is_so: Callable[[Members], bool],
    what: str,
    *,
    of_leader: bool = False,
) -> Members | Waiting:
    """Look, ask, and read the list again whatever came of it (C1, C2)."""
    before = read_list(host, others)
    if isinstance(before, NoQuorum):
        return _later(what, before.why)
    if is_so(before.members):
        return before.members
    refused: EtcdError | None = None
    try:
        ask(host.etcd_at(before.leader_at if of_leader else before.at))
    except EtcdError as error:
        refused = error
    # whoever took itself out has no etcd to ask any more: the others have the list
    left = dict.fromkeys((before.at, *addresses(before.members)))
    after = read_list(host, [one for one in left if one != LOCALHOST])
    if isinstance(after, NoQuorum):
        return _later(what, after.why)
    if is_so(after.members):
        return after.members
    if refused is None:
        return _later(what, "the list does not show it")
    return _later(what, REFUSALS.get(cause_of(refused)) or refused.summary())


def _later(what: str, why: str) -> Waiting:
    return Waiting(what=what, waiting_for="the next pass", why=why)
