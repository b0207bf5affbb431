"""Reads etcd's member list, and makes every change to that list.

A change returns the new list, or a Waiting that says why `what` could not be done yet.

Invariants:
* (C1) A change first reads the list linearizably. A change that is already made is not requested.
* (C2) A change may have been made although its response was lost. So the list is read again, and
  only the list decides whether the change succeeded.
* A change goes to this node's etcd, or else to the first of `others` that serves. A promotion goes
  to the leader, because a follower would hide the reason for a refusal.
* A member is identified by its ID or by the address in its peer URL, never by the URL's text.
* (C3) A change that one voter refuses as unhealthy goes to the other voters. After an outage, etcd
  can count a connected peer as inactive until their connection breaks again: a message from the
  time of the outage has failed after the new connection was made (seen in 3.5.16).
"""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcd.ca.health_probe import Answers
from keel.mesh.etcd.cluster import quorum_policy
from keel.mesh.etcd.cluster.listing import (
    REFUSALS,
    MemberList as MemberList,
    Members as Members,
    Source as Source,
)
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember
from keel.mesh.etcd.local import data_hash, plan as local_plan, status as local_status
from keel.mesh.etcd_errors import NAMELESS, Cause, cause_of, corrupt_members
from keel.mesh.etcd_ids import id_text, member_id, peer_url
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdstate import RecordState
from keel.mesh.etcdstate.learner_log import EtcdHealth
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.etcd import EtcdApi, EtcdMember, EtcdStatus
from keel.results.errors import EtcdError, Refused
from keel.results.outcome import Waiting
from keel.values.types import LOCALHOST, EtcdMemberId

MOST_ASKED = 2  # How many voters `best_known` tries when this node's etcd gives no list.
SLOW_SECONDS = 20.0  # etcd itself gives up on a read after 15 s.
NEXT_ATTEMPT = "the next attempt"

Etcds = Iterable[IPv6Address]
Health = dict[IPv6Address, EtcdHealth | None]


class NoQuorum(Struct, frozen=True, kw_only=True):
    """No reachable etcd gave a list. `why` describes the last etcd that was queried."""

    why: str

    def refusal(self, rule: str) -> Refused:
        """Only the status can tell voters that are off from voters that need a replacement."""
        return Refused(
            rule,
            f"cannot reach the leader of etcd: {self.why}",
            "run `keel mesh status` and follow its hints, then try again",
        )


def read_list(host: Host, others: Etcds = ()) -> MemberList | NoQuorum:
    """Read the list linearizably, from this node or from the first of `others` that serves."""
    return _read(host, (LOCALHOST, *others))


def read_patiently(host: Host) -> MemberList | NoQuorum:
    """Read the list linearizably from this node's etcd, with enough time for a slow machine."""
    return _read(host, (LOCALHOST,), SLOW_SECONDS)


def best_known(host: Host, own: EtcdStatus | None, voters: Etcds) -> MemberList:
    """Return the best list that is available, even without a quorum.

    `own` is the status of this node's etcd. `voters` are other members that are known to serve.
    """
    if own is not None and own.members is not None:
        return _from_status(own, own.members, LOCALHOST)
    listed = _read(host, list(voters)[:MOST_ASKED])
    if isinstance(listed, MemberList):
        return listed
    if own is not None:
        with contextlib.suppress(EtcdError):  # A learner refuses, and so does a stopping etcd.
            copy = host.etcd_at(LOCALHOST).listed(timeout_seconds=local_status.LIST_SECONDS)
            return MemberList(members=copy, source=Source.STALE)
    record = save_received.current_record(State(host))
    if record is None:
        return MemberList()
    is_new = record.state is RecordState.NEW
    ids = {at: member_id(at, record.token) if is_new else 0 for at in record.members}
    members = tuple(EtcdMember(id=ids[at], peer_urls=(peer_url(at),)) for at in ids)
    return MemberList(members=members, source=Source.RECORD)


def _read(
    host: Host, etcds: Etcds, seconds: float = local_status.LIST_SECONDS
) -> MemberList | NoQuorum:
    last_failure: tuple[IPv6Address, EtcdStatus | EtcdError] | None = None
    for at in etcds:
        try:
            status = host.etcd_at(at).look(timeout_seconds=seconds)
        except EtcdError as error:
            last_failure = (at, error)
            continue
        if status.members is not None:
            return _from_status(status, status.members, at)
        last_failure = (at, status)
    if last_failure is None:
        return NoQuorum(why="no member's etcd is known to be serving")
    return NoQuorum(why=_why_no_list(host, *last_failure))


def _why_no_list(host: Host, at: IPv6Address, response: EtcdStatus | EtcdError) -> str:
    if isinstance(response, EtcdError):
        if cause_of(response) is Cause.AUTH_REQUIRED:
            return local_plan.AUTH_REQUIRED.why
        return _with_name(host, at, response).summary()
    name = _name_at(host, at)
    if response.learner:
        return f"etcd on {name} is only a learner"
    return f"etcd on {name} has no leader"


@contextlib.contextmanager
def etcd_of(host: Host, address: IPv6Address) -> Iterator[EtcdApi]:
    """Yield the client for a member's etcd, and add that member's name to the client's errors."""
    try:
        yield host.etcd_at(address)
    except EtcdError as error:
        raise _with_name(host, address, error) from error


def _with_name(host: Host, address: IPv6Address, error: EtcdError) -> EtcdError:
    return EtcdError(error.grpc_code, error.message, member=_name_at(host, address))


def _name_at(host: Host, address: IPv6Address) -> str:
    node = store.load(host)
    return name_at(node, address) if node else address.compressed


def name_at(node: Node, address: IPv6Address) -> str:
    """Return the name of the member at `address`, even after its removal, or else the address.

    etcd's own name for a member means nothing to the operator. This node appears by name too,
    because the text may be sent to another member.
    """
    if address == LOCALHOST:
        return node.name
    if member := node.view.by_address(address):
        return member.display
    removed = quorum_policy.removed_addresses(node.roster, node.view)
    return node.name_of(removed[address]) if address in removed else address.compressed


def _from_status(status: EtcdStatus, members: Members, at: IPv6Address) -> MemberList:
    corrupt = corrupt_members(status)
    return MemberList(
        members=members, source=Source.ETCD, at=at, leader=status.leader, corrupt=corrupt
    )


def add(host: Host, address: IPv6Address, others: Etcds, what: str) -> Members | Waiting:
    def is_listed(members: Members) -> bool:
        return by_address(members, address) is not None

    return _change(host, others, lambda api: api.add_learner(peer_url(address)), is_listed, what)


def promote(host: Host, member_id: int, others: Etcds, what: str) -> Members | Waiting:
    def votes(members: Members) -> bool:
        return any(m.id == member_id and not m.learner for m in members)

    return _change(host, others, lambda api: api.promote(member_id), votes, what, at_leader=True)


def remove(host: Host, member_id: int, others: Etcds, what: str) -> Members | Waiting:
    def is_gone(members: Members) -> bool:
        return all(m.id != member_id for m in members)

    return _change(host, others, lambda api: api.remove(member_id), is_gone, what)


def endpoints(answers: Answers) -> tuple[IPv6Address, ...]:
    """Return the addresses of the other members whose etcd has a leader."""
    return tuple(member.address for member, answer in answers.items() if answer.sees_leader)


def with_leader(host: Host, node: Node, answers: Answers) -> list[Member]:
    """Return the members whose etcd has a leader, including this node.

    Recent evidence of work is enough here, because the result can allow a reset.
    """
    addresses = set(endpoints(answers))
    if local_status.serves(host):
        addresses.add(node.address)
    return [member for member in node.view.members if member.address in addresses]


def health_of(host: Host, node: Node, answers: Answers) -> Health:
    health = {member.address: answer.etcd for member, answer in answers.items()}
    return {node.address: local_status.retested(host, local_status.health(host)), **health}


def identify(node: Node, listed: Iterable[EtcdMember], health: Health) -> tuple[ClusterMember, ...]:
    """Match etcd's members with the nodes of the mesh, and with the health that each reported."""
    removed = quorum_policy.removed_addresses(node.roster, node.view)

    def identified(member: EtcdMember) -> ClusterMember:
        address = member.address or IPv6Address(0)
        live = node.view.by_address(address)
        reported = health.get(address)
        name = node.name_of(removed[address]) if address in removed else member.name
        return ClusterMember(
            id=EtcdMemberId(member.id),
            name=live.display if live else name or id_text(EtcdMemberId(member.id)),
            address=address,
            learner=member.learner,
            # A node's report counts only for the ID that etcd lists at that node's address.
            health=reported if reported and member.id in (0, reported.member_id) else None,
            removed=address in removed,
            key=live.key if live else None,
            started=bool(member.client_urls),
        )

    return tuple(map(identified, listed))


def disarm_gone(host: Host, listed: MemberList) -> tuple[int, ...]:
    """Disarm the corruption alarms of former members, and return their IDs.

    Such an alarm would block all writes. An alarm that names no member is disarmed once all voters
    have the same data.
    """
    gone = sorted(listed.corrupt - {member.id for member in listed.members})
    if NAMELESS in gone and not data_hash.agree(data_hash.fetch_hashes(host, listed.members)):
        gone.remove(NAMELESS)
    disarmed = []
    for former in gone:
        with contextlib.suppress(EtcdError):  # The next pass tries again.
            host.etcd_at(listed.at).disarm(former)
            disarmed.append(former)
    return tuple(disarmed)


def by_address(members: Members, address: IPv6Address) -> EtcdMember | None:
    return next((m for m in members if m.address == address), None)


def addresses(members: Members) -> tuple[IPv6Address, ...]:
    """Return the members' addresses, sorted as in a cluster record."""
    return tuple(sorted(m.address for m in members if m.address is not None))


def _change(
    host: Host,
    others: Etcds,
    request: Callable[[EtcdApi], object],
    is_done: Callable[[Members], bool],
    what: str,
    *,
    at_leader: bool = False,
) -> Members | Waiting:
    """Request a change, and check the result in the list (C1, C2)."""
    others = tuple(others)
    before = read_list(host, others)
    if isinstance(before, NoQuorum):
        return _later(what, before.why)
    if is_done(before.members):
        return before.members
    voters = {member.address for member in before.members if not member.learner}
    asked = (before.at, *(at for at in others if at in voters and at != before.at))
    why = _request(host, (before.leader_at,) if at_leader else asked, request)
    # A member that has removed itself must query the other members.
    after = _read(host, dict.fromkeys((LOCALHOST, before.at, *addresses(before.members))))
    if isinstance(after, NoQuorum):
        return _later(what, after.why)
    return after.members if is_done(after.members) else _later(what, why)


def _request(host: Host, etcds: Etcds, request: Callable[[EtcdApi], object]) -> str:
    """Send the request (C3). Return the reason to give if the list then lacks the change."""
    for at in etcds:
        try:
            with etcd_of(host, at) as etcd:
                request(etcd)
        except EtcdError as error:
            if cause_of(error) is not Cause.UNHEALTHY:
                return REFUSALS.get(cause_of(error)) or error.summary()
        else:
            return "etcd's member list does not show the change yet"
    return REFUSALS[Cause.UNHEALTHY]


def _later(what: str, why: str) -> Waiting:
    return Waiting(what=what, waiting_for=NEXT_ATTEMPT, why=why)
