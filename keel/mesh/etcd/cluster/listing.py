"""etcd's member list as a value, and the reasons for which etcd refuses to change it. Pure."""

from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcd.cluster import learner_plan
from keel.mesh.etcd_errors import Cause
from keel.ports.etcd import EtcdMember
from keel.values.types import LOCALHOST

REFUSALS = {
    Cause.UNHEALTHY: "etcd requires every voter to have been connected for five seconds",
    Cause.NOT_IN_SYNC: "etcd reports that the learner has not caught up",
    Cause.TOO_MANY_LEARNERS: learner_plan.ONE_AT_A_TIME,
}
Members = tuple[EtcdMember, ...]


class Source(StrEnum):
    """The source of a member list. The most reliable source comes first."""

    ETCD = "etcd"
    STALE = "stale"  # This member's own copy, used when there is no leader.
    RECORD = "record"  # The cluster record, which does not distinguish learners from voters.
    NONE = "none"


class MemberList(Struct, frozen=True, kw_only=True):
    """etcd's members, as the etcd at the address `at` listed them.

    `leader` and `corrupt` are member IDs. An unknown ID is 0.
    """

    members: Members = ()
    source: Source = Source.NONE
    at: IPv6Address = LOCALHOST
    leader: int = 0
    corrupt: frozenset[int] = frozenset()

    @property
    def leader_at(self) -> IPv6Address:
        return next((m.address for m in self.members if m.id == self.leader), None) or self.at


def remedy_for(why: str) -> str:
    """Return the way out if every voter refuses (keel.mesh.etcd.cluster.member_list).

    The signer sends a waiting member only the text `why`, and no code. So these words are part of
    the protocol, and must stay the same in every version.
    """
    if not why.endswith(REFUSALS[Cause.UNHEALTHY]):
        return ""
    return (
        "keel keeps trying. If this lasts for minutes although etcd serves on every voter, run"
        " `systemctl restart etcd` on one voter, so that the voters connect again"
    )
