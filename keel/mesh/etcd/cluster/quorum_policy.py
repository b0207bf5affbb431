"""Decides who may leave etcd's member list, and words the refusals and warnings. Pure.

A voter goes only while the other healthy voters are a quorum of the current list. Without a quorum
the list cannot change. So the voters left in the mesh, up or down, have to remain a quorum of it,
unless the operator ends the cluster.
"""

from collections.abc import Sequence
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.etcdstate.learnerlog import EtcdHealth
from keel.mesh.membership.members import View
from keel.mesh.membership.roster import Roster
from keel.outcome import Waiting
from keel.types import EtcdMemberId, SigningKey


class ClusterMember(Struct, frozen=True, kw_only=True):
    """A member of etcd's list, with what the mesh knows about it."""

    id: EtcdMemberId
    name: str  # empty for the extra voter that makes up for a possible learner
    address: IPv6Address
    learner: bool
    health: EtcdHealth | None = None  # as its node reported in this pass
    removed: bool = False  # from the mesh
    cut: bool = False  # blocked by this node, or unknown to the mesh
    key: SigningKey | None = None  # None unless it is a live node of the mesh
    started: bool = True

    @property
    def healthy(self) -> bool:
        return self.health is not None and bool(self.health.leader)


class QuorumImpact(StrEnum):
    """What taking one member out of the cluster would mean."""

    NOT_LISTED = "not-listed"
    OPEN = "open"
    ONE_VOTER = "one-voter"  # two voters would become one
    NO_QUORUM = "no-quorum"  # until voters that are down come back
    ENDS_CLUSTER = "ends-cluster"  # no quorum ever again, whoever comes back


class Override(Struct, frozen=True, kw_only=True):
    """The options by which the operator accepts a QuorumImpact."""

    without_quorum: bool = False
    one_voter: bool = False
    end_cluster: bool = False


LEAVE = "keel mesh leave"
BRING_BACK = (
    "bring the voters back that are off: `keel mesh status` names them, and etcd serves again then;"
    " if they are gone for good, docs/trouble.md says what to do first"
)


def quorum(members: Sequence[ClusterMember]) -> int:
    return len(_voters(members)) // 2 + 1


def impact_of(members: Sequence[ClusterMember], subject: IPv6Address) -> QuorumImpact:
    leaver = _at(members, subject)
    if leaver is None:
        return QuorumImpact.NOT_LISTED
    if leaver.learner or len(_healthy_others(members, leaver)) >= quorum(members):
        return QuorumImpact.OPEN
    if len(_voters(members)) == 2 and all(m.healthy for m in _voters(members)):
        return QuorumImpact.ONE_VOTER
    comes_back = len(_remaining(members, subject)) >= quorum(members)
    return QuorumImpact.NO_QUORUM if comes_back else QuorumImpact.ENDS_CLUSTER


def indispensable(members: Sequence[ClusterMember], subject: IPv6Address) -> list[ClusterMember]:
    """The voters whose removal would end the cluster once `subject` is gone."""
    left = _remaining(members, subject)
    return left if len(left) <= quorum(members) else []


def unhealthy_voters(members: Sequence[ClusterMember], *, but: IPv6Address | None = None) -> str:
    """The names of the voters that are silent or have no leader."""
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
    if impact is QuorumImpact.NO_QUORUM and not override.without_quorum:
        raise Refused(
            "removal-no-quorum",
            f"without {name} the healthy voters are no quorum of the cluster, which would not"
            " even agree to take it out",
            BRING_BACK + _override_hint(command, name, "--without-quorum"),
        )
    if impact is QuorumImpact.ENDS_CLUSTER and not override.end_cluster:
        left, known = _remaining(members, subject), [m for m in _voters(members) if m.name]
        doubt = "; one of them may be a learner" if len(left) >= quorum(known) else ""
        all_serve = all(m.healthy for m in _voters(members))
        raise Refused(
            "removal-ends-cluster",
            f"without {name} etcd could never have a leader again, whoever comes back:"
            f" {_names(left) or 'none'} would be left of {len(known)} voters, and {quorum(known)}"
            f" have to agree{doubt}",
            f"every voter serves: in a minute `{LEAVE}` on {name} takes it out of etcd first"
            if all_serve
            else BRING_BACK + _override_hint(command, name, "--end-cluster"),
        )
    if impact is QuorumImpact.ONE_VOTER and not override.one_voter:
        raise Refused(
            "removal-one-voter",
            f"{name} is one of two voters: a cluster of one would be left, without fault tolerance",
            f"invite another member first; or `{command} --one-voter --confirm {name}`",
        )


def warnings(
    impact: QuorumImpact, members: Sequence[ClusterMember], subject: IPv6Address
) -> tuple[str, ...]:
    left = _remaining(members, subject)
    if impact is QuorumImpact.ENDS_CLUSTER:
        return (
            f"this ends the etcd cluster of {_names(_voters(members))}: it never takes a write"
            f" again. Its data stays on {_names(left) or 'their disks'}; docs/trouble.md says how"
            " to bring it back, under removal-ends-cluster",
        )
    if impact is QuorumImpact.NO_QUORUM:
        return (
            f"etcd serves again, and takes it out, once {quorum(members)} of these are up:"
            f" {_names(left)}",
        )
    leaver, count = _at(members, subject), len(_voters(members)) - 1
    if leaver is None or leaver.learner or count > 2:
        return ()
    return (
        f"{count} voter{'s are' if count == 2 else ' is'} left: etcd has no fault tolerance,"
        " and stops when one more fails",
    )


def plan(members: Sequence[ClusterMember]) -> tuple[list[ClusterMember], tuple[Waiting, ...]]:
    """The removed members that can be taken out now, in order, and what the rest wait for."""
    voters, removed = _voters(members), [member for member in members if member.removed]
    removed.sort(key=lambda member: (not member.learner, member.healthy, member.id))
    # one of two voters is worth a try while there is a leader: it can only become harder
    needed = 1 if len(voters) == 2 else quorum(members)
    can_go = [m for m in removed if m.learner or len(_healthy_others(members, m)) >= needed]
    missing = _names([voter for voter in voters if not voter.healthy and not voter.removed])
    why = "too few other voters are healthy"
    waiting = tuple(
        Waiting(what=end_of(member.name), waiting_for=missing or "a quorum", why=why)
        for member in removed
        if member not in can_go
    )
    return can_go, waiting


def end_of(name: str) -> str:
    return f"the end of {name}'s place in etcd"


def removed_addresses(roster: Roster, view: View) -> dict[IPv6Address, SigningKey]:
    return {roster.founding.address_of(key): key for key in view.removed}


def _healthy_others(members: Sequence[ClusterMember], leaver: ClusterMember) -> list[ClusterMember]:
    """The other healthy voters. A removed one does not count: its peer may go at any moment."""
    return [m for m in _voters(members) if m != leaver and m.healthy and not m.removed]


def _remaining(members: Sequence[ClusterMember], subject: IPv6Address) -> list[ClusterMember]:
    """The other voters that remain in the mesh, up or down."""
    return [m for m in _voters(members) if m.address != subject and not (m.removed or m.cut)]


def _at(members: Sequence[ClusterMember], address: IPv6Address) -> ClusterMember | None:
    return next((m for m in members if m.address == address), None)


def _names(members: Sequence[ClusterMember]) -> str:
    return ", ".join(sorted(m.name for m in members if m.name))


def _override_hint(command: str, name: str, option: str) -> str:
    """The override is suggested only to a node that was removed already: it loses nothing."""
    if command != LEAVE:
        return ""
    return (
        "; only where `keel mesh status` on another member does not list this node, it was removed"
        f" already: `{command} {option} --confirm {name}`"
    )


def _voters(members: Sequence[ClusterMember]) -> list[ClusterMember]:
    return [m for m in members if not m.learner]
