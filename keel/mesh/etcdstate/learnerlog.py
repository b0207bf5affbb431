"""growth.json: the signer's log of the current learner and of retired member IDs."""

from datetime import datetime
from ipaddress import IPv6Address

from msgspec import Struct

from keel.record_types import StateRecord
from keel.types import EtcdMemberId, SigningKey


class EtcdHealth(Struct, frozen=True, kw_only=True):
    """A member's report on its own etcd."""

    member_id: EtcdMemberId
    leader: EtcdMemberId
    commit: int
    applied: int
    learner: bool

    def __post_init__(self) -> None:
        numbers = self.member_id, self.leader, self.commit, self.applied
        if any(not 0 <= number < 2**64 for number in numbers):
            raise ValueError("an ID or an index of etcd's has 64 bits")


class PendingLearner(Struct, frozen=True, kw_only=True):
    """`key` is None for a learner that is not in the roster."""

    address: IPv6Address
    since: datetime
    key: SigningKey | None = None


class RetiredMember(Struct, frozen=True, kw_only=True):
    """The former ID of a node that was taken out of etcd's list and is to rejoin."""

    key: SigningKey
    id: EtcdMemberId


class LearnerLog(StateRecord, frozen=True, kw_only=True):
    open: PendingLearner | None = None
    former: tuple[RetiredMember, ...] = ()
