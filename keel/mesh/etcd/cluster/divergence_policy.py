"""Decides whether the cluster lacks something that this member has committed. Pure.

In one cluster, the members' committed logs and their data differ only in how far they go. A
majority that has gone back to an older disk or memory breaks that rule, and Raft does not notice.

Invariants:
* Only a proof counts as a difference. A voter that is silent, or may be lagging, proves nothing.
* A voter lags only if it is behind the witness after a linearizable read. The witness is taken
  before that read, so no write between two readings can look like a difference.
* A member has diverged only if more than half of all voters differ from it.
"""

from collections import Counter
from collections.abc import Collection
from datetime import datetime
from enum import Enum, auto

from msgspec import Struct

from keel.mesh.etcdmsg.cluster_messages import TermsAnswer
from keel.mesh.membership.majority import is_majority
from keel.values.record_types import StateRecord
from keel.values.types import EtcdClusterId


class Hashed(Struct, frozen=True):
    """The hash of the keys' history from `compacted` to `revision`."""

    revision: int
    compacted: int
    value: int


class CommitSample(StateRecord, frozen=True, kw_only=True):
    """What this member had committed at one moment. `data` is None if etcd gave no hash."""

    cluster_id: EtcdClusterId
    attempt: int
    taken: datetime
    index: int
    data: Hashed | None = None


class Agreement(Enum):
    """The result of a comparison with one voter, or with the cluster."""

    SAME = auto()
    DIFFERS = auto()
    UNCLEAR = auto()  # The evidence no longer exists, for example after a compaction.
    OPEN = auto()  # A later comparison may have a result.
    DISPUTED = auto()  # Some voters differ, and too few respond to form a majority.


def of_hashes(own: Hashed, other: Hashed, *, is_current: bool) -> Agreement:
    """`other` is the voter's hash at the same revision, or its newest if it lacks that revision."""
    if other.revision < own.revision or other.compacted < own.compacted:
        return Agreement.DIFFERS if is_current else Agreement.OPEN
    if (own.revision, own.compacted) != (other.revision, other.compacted):
        return Agreement.UNCLEAR
    return Agreement.SAME if own == other else Agreement.DIFFERS


def of_terms(own: TermsAnswer, other: TermsAnswer) -> Agreement:
    """Two committed entries with the same index must have the same term."""
    if own.cluster != other.cluster:
        return Agreement.OPEN
    first, last = max(own.first, other.first), min(own.commit, other.commit)
    changes = {first, *(term.first for term in (*own.terms, *other.terms))}
    if any(_term_at(own, at) != _term_at(other, at) for at in changes if first <= at <= last):
        return Agreement.DIFFERS
    if other.commit < own.commit:
        return Agreement.OPEN
    return Agreement.SAME if first <= last else Agreement.UNCLEAR


def _term_at(log: TermsAnswer, index: int) -> int:
    return next((term.number for term in reversed(log.terms) if term.first <= index), 0)


def of_cluster(others: Collection[Agreement]) -> Agreement:
    """Combine the verdicts of all other voters."""
    count, voters = Counter(others), len(others) + 1
    if is_majority(count[Agreement.DIFFERS], of=voters):
        return Agreement.DIFFERS
    if is_majority(count[Agreement.SAME] + 1, of=voters):
        return Agreement.SAME
    if count[Agreement.DIFFERS]:
        return Agreement.DISPUTED
    if is_majority(count[Agreement.SAME] + count[Agreement.UNCLEAR] + 1, of=voters):
        return Agreement.UNCLEAR
    return Agreement.OPEN
