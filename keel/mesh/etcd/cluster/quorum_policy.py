"""Decides which members may leave etcd's list, and words the refusals and warnings. Pure.

etcd's list cannot change without a quorum of that list. So a careless removal from the mesh can
stop the cluster permanently.

Invariants:
* `plan` removes only members that the roster has removed from the mesh.
* A voter may be removed only while the other healthy voters are a quorum of the current list. There
  are two exceptions (X2, X3). A learner may always be removed.
* (X1) A removed member never counts towards that quorum: its WireGuard peer may go at any moment.
* One of the voters that stay must reach a quorum of them. A block may be between two other members.
* (X2) One of two voters is removed only with the operator's consent, while both are healthy. If the
  mesh has already removed that voter, `plan` tries for as long as the other voter has a leader.
* (X3) The operator may accept a loss of the quorum. The voters that stay in the mesh, running or
  not, must then still be a quorum of the list, unless the operator also ends the cluster.
"""

from collections.abc import Sequence
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcdstate.learner_log import EtcdHealth
from keel.mesh.membership.majority import majority_of
from keel.mesh.membership.members import View
from keel.mesh.membership.roster import Roster
from keel.results.errors import Refused
from keel.results.outcome import Waiting
from keel.values.types import EtcdMemberId, SigningKey


class ClusterMember(Struct, frozen=True, kw_only=True):
    """A member of etcd's list, with what the mesh knows about it."""

    id: EtcdMemberId
    name: str  # Empty for the placeholder voter that stands in for a possible learner.
    address: IPv6Address
    learner: bool
    health: EtcdHealth | None = None  # As the member's node reported it in this pass.
    removed: bool = False  # Removed from the mesh.
    cut: bool = False  # Blocked by this node, or unknown to the mesh.
    key: SigningKey | None = None  # None unless the member is a current member of the mesh.
    started: bool = True
    reaches: frozenset[SigningKey] | None = None  # The members to which it has a path, if known.

    @property
    def healthy(self) -> bool:
        return self.health is not None and bool(self.health.leader)


class QuorumImpact(StrEnum):
    """The effect that the removal of one member would have on the quorum."""

    NOT_LISTED = "not-listed"
    OPEN = "open"
    ONE_VOTER = "one-voter"  # One of two voters would remain.
    NO_QUORUM = "no-quorum"  # There would be no quorum until the voters that are down return.
    ENDS_CLUSTER = "ends-cluster"  # There would never be a quorum again.


class Override(Struct, frozen=True, kw_only=True):
    """The options by which the operator accepts a QuorumImpact."""

    without_quorum: bool = False
    one_voter: bool = False
    end_cluster: bool = False


LEAVE = "keel mesh leave"


def quorum(members: Sequence[ClusterMember]) -> int:
    return majority_of(len(_voters(members)))


def impact_of(members: Sequence[ClusterMember], subject: IPv6Address) -> QuorumImpact:
    leaver = _at(members, subject)
    if leaver is None:
        return QuorumImpact.NOT_LISTED
    if leaver.learner:
        return QuorumImpact.OPEN
    if len(_healthy_others(members, leaver)) >= quorum(members):
        return QuorumImpact.NO_QUORUM if _apart(members, subject) else QuorumImpact.OPEN
    if len(_voters(members)) == 2 and all(m.healthy for m in _voters(members)):
        return QuorumImpact.ONE_VOTER
    comes_back = len(_remaining(members, subject)) >= quorum(members)
    return QuorumImpact.NO_QUORUM if comes_back else QuorumImpact.ENDS_CLUSTER


def indispensable(members: Sequence[ClusterMember], subject: IPv6Address) -> list[ClusterMember]:
    """Return the voters whose removal would end the cluster once `subject` is removed."""
    left = _remaining(members, subject)
    return left if len(left) <= quorum(members) else []


def unhealthy_voters(members: Sequence[ClusterMember], *, but: IPv6Address | None = None) -> str:
    """Return the names of the voters that do not respond or have no leader."""
    return ", ".join(m.name for m in _voters(members) if not m.healthy and m.address != but)


def refuse(
    impact: QuorumImpact,
    members: Sequence[ClusterMember],
    subject: IPv6Address,
    override: Override,
    *,
    command: str,
) -> None:
    """Raise Refused for an impact that the operator has not accepted."""
    name = _names([m for m in members if m.address == subject])
    cannot = "cannot leave the mesh" if command == LEAVE else f"cannot remove {name}"
    is_refused = impact is QuorumImpact.NO_QUORUM and not override.without_quorum
    if is_refused and (apart := _names(_apart(members, subject))):
        raise Refused(
            "removal-apart",
            f"{cannot}: etcd would have no quorum, because {apart} cannot all reach each other",
            f"run `keel mesh status` on {apart}, and follow its hints. Then try again",
        )
    if is_refused:
        raise Refused(
            "removal-no-quorum",
            f"{cannot}: etcd would have no quorum, because too few other voters are healthy",
            _bring_back(command, name, "--without-quorum", "removal-no-quorum in docs/trouble.md"),
        )
    if impact is QuorumImpact.ENDS_CLUSTER and not override.end_cluster:
        left = _remaining(members, subject)
        known = [m for m in _voters(members) if m.name]
        doubt = " (one of them may be only a learner)" if len(left) >= quorum(known) else ""
        remain = f"only {_names(left)} would remain{doubt}" if _names(left) else "none would remain"
        all_serve = all(m.healthy for m in _voters(members))
        raise Refused(
            "removal-ends-cluster",
            f"{cannot}: etcd could never elect a leader again. The quorum is {quorum(known)} of"
            f" {len(known)} voters, and {remain}",
            f"wait a minute, then run `{LEAVE}` on {name}. Every voter is healthy, so that command"
            f" can remove {name} from etcd first"
            if all_serve
            else _bring_back(
                command, name, "--end-cluster", "removal-ends-cluster in docs/trouble.md"
            ),
        )
    if impact is QuorumImpact.ONE_VOTER and not override.one_voter:
        raise Refused(
            "removal-one-voter",
            f"{cannot}: {name} is one of only two voters, so the other voter would have the only"
            " copy of etcd's data",
            "add another member first. To accept a single voter, run"
            f" `{command} --one-voter --confirm {name}`",
        )


def warnings(
    impact: QuorumImpact, members: Sequence[ClusterMember], subject: IPv6Address
) -> tuple[str, ...]:
    """Return the warnings to print before a removal that was not refused."""
    left = _remaining(members, subject)
    leaver = _at(members, subject)
    if leaver is None or leaver.learner:
        return ()
    if impact is QuorumImpact.ENDS_CLUSTER:
        return (
            f"warning: removing {leaver.name} ends the etcd cluster of {_names(_voters(members))},"
            " which can never accept a write again. The data stays on"
            f" {_names(left) or 'the disks of those members'}. To recover the data, see"
            " removal-ends-cluster in docs/trouble.md",
        )
    if impact is QuorumImpact.NO_QUORUM:
        return (
            f"warning: without {leaver.name}, etcd has no quorum and cannot change its member list"
            f" until {quorum(members)} of these voters are running: {_names(left)}",
        )
    count = len(_voters(members)) - 1
    without = f"warning: without {leaver.name}, etcd has"
    if count <= 2:
        voters = "2 voters" if count == 2 else "1 voter"
        return (f"{without} only {voters}, and stops if a voter fails",)
    if count % 2 or not leaver.healthy:  # The quorum shrinks too, or the leaver did not add to it.
        return ()
    fatal = len(_healthy_others(members, leaver)) - count // 2
    failures = "one more voter fails" if fatal == 1 else f"{fatal} more voters fail"
    return (f"{without} {count} voters, and stops if {failures}",)


def plan(members: Sequence[ClusterMember]) -> tuple[list[ClusterMember], tuple[Waiting, ...]]:
    """Return the removed members that can leave etcd's list now, in order, and the other waits."""
    voters = _voters(members)
    removed = [member for member in members if member.removed]
    removed.sort(key=lambda member: (not member.learner, member.healthy, member.id))
    # With two voters, the removal is tried while there is still a leader (X2).
    needed = 1 if len(voters) == 2 else quorum(members)
    can_go = [m for m in removed if m.learner or len(_healthy_others(members, m)) >= needed]
    missing = _names([voter for voter in voters if not voter.healthy and not voter.removed])
    why = "too few other voters are healthy"
    waiting = tuple(
        Waiting(what=removal_of(member.name), waiting_for=missing or "a quorum", why=why)
        for member in removed
        if member not in can_go
    )
    return can_go, waiting


def removal_of(name: str) -> str:
    """Return the `what` of a wait for this member to leave etcd's list."""
    return f"the removal of {name} from etcd"


def removed_addresses(roster: Roster, view: View) -> dict[IPv6Address, SigningKey]:
    return {roster.founding.address_of(key): key for key in view.removed}


def _healthy_others(members: Sequence[ClusterMember], leaver: ClusterMember) -> list[ClusterMember]:
    """Return the other healthy voters that are still in the mesh (X1)."""
    return [m for m in _voters(members) if m != leaver and m.healthy and not m.removed]


def _apart(members: Sequence[ClusterMember], subject: IPv6Address) -> list[ClusterMember]:
    """Return the other healthy voters if they are enough, but none of them reaches a quorum."""
    leaver = _at(members, subject)
    others = _healthy_others(members, leaver) if leaver and leaver.healthy else []
    needed = majority_of(len(_voters(members)) - 1)
    can_lead = any(sum(_has_path(one, other) for other in others) >= needed for one in others)
    return [] if can_lead or len(others) < quorum(members) else others


def _has_path(one: ClusterMember, other: ClusterMember) -> bool:
    ways = ((one, other), (other, one))
    return one == other or all(
        near.reaches is None or far.key in near.reaches for near, far in ways
    )


def _remaining(members: Sequence[ClusterMember], subject: IPv6Address) -> list[ClusterMember]:
    """Return the other voters that remain in the mesh, whether or not they are running."""
    return [m for m in _voters(members) if m.address != subject and not (m.removed or m.cut)]


def _at(members: Sequence[ClusterMember], address: IPv6Address) -> ClusterMember | None:
    return next((m for m in members if m.address == address), None)


def _names(members: Sequence[ClusterMember]) -> str:
    return ", ".join(sorted(m.name for m in members if m.name))


def _bring_back(command: str, name: str, option: str, section: str) -> str:
    """Suggest the override only to a node that was already removed, where it costs nothing."""
    start = (
        "start the voters that `keel mesh status` shows as down. If such a voter is running, check"
        " `keel mesh status` there"
    )
    if command == LEAVE:
        start += (
            ". If another member's status does not list this node, this node was already removed."
            f" Only then run `{command} {option} --confirm {name}`"
        )
    return f"{start}. For other cases, see {section}"


def _voters(members: Sequence[ClusterMember]) -> list[ClusterMember]:
    return [m for m in members if not m.learner]
