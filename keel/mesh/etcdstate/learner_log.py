"""growth.json: the signer's log of the current learner and of retired member IDs."""

from datetime import datetime
from ipaddress import IPv6Address

from msgspec import Struct

from keel.values.record_types import StateRecord
from keel.values.types import EtcdMemberId, SigningKey


class EtcdHealth(Struct, frozen=True, kw_only=True):
    """A member's report on its etcd.

    Attributes:
        member_id: etcd's ID of the member.
        leader: The member ID of the leader; 0 if there is none, if the member's data is corrupt,
            or if the member does no work.
        commit: The index of the last raft entry that the member knows to be committed.
        applied: The index of the last raft entry that the member has applied.
        learner: Whether the member is a learner.
    """

    member_id: EtcdMemberId
    leader: EtcdMemberId
    commit: int
    applied: int
    learner: bool

    def __post_init__(self) -> None:
        numbers = self.member_id, self.leader, self.commit, self.applied
        if any(not 0 <= number < 2**64 for number in numbers):
            raise ValueError("etcd's IDs and indexes must be unsigned 64-bit numbers")


class PendingLearner(StateRecord, frozen=True, kw_only=True):
    """The learner that is waiting for its promotion. `key` is None if the roster lacks the node."""

    address: IPv6Address
    since: datetime
    key: SigningKey | None = None


class RetiredMember(Struct, frozen=True, kw_only=True):
    """The former member ID of a node that was removed from etcd and will join it again."""

    key: SigningKey
    id: EtcdMemberId


class LearnerLog(StateRecord, frozen=True, kw_only=True):
    open: PendingLearner | None = None
    former: tuple[RetiredMember, ...] = ()
