"""Decides whether a voter that lacks committed entries must wait for its turn. Pure.

Every committed entry is on a majority of the voters. If a majority lacks such an entry, a disk has
gone back in time, and those voters could elect a leader that drops the entry. It is not known whose
disk that is. So all but a minority of them wait. Every quorum then includes a member that has the
entry, and only such a member can be elected. The waiting voters start when the others have caught
up. keel.mesh.etcd.local.log_reports collects the facts.

Invariants:
* A voter waits only if a majority of the voters lack one and the same committed entry, or have
  lacked it after its commit. That never happens while every disk keeps what it has acknowledged.
  One kind of silent voter is only presumed to lack the entry (O3).
* (O2) A log whose last term is older than a committed entry lacks that entry, however long it is. A
  deposed leader has such a log.
* The rule compares no times, so the age of a snapshot does not matter.
* The *witness* is the responding member of this cluster with the highest commit index. Its list of
  voters counts, because the list of a voter that lacks entries may be outdated.
* (O1) The witness decides the order: a voter waits for those that have asked the witness earlier.
  So two voters that boot together agree, even if they cannot reach each other.
* A voter that already runs counts as earlier, because it may have started without the witness.
* (O3) So does a voter that has asked another member, but not the witness. It lacks what it lacked
  then. Of the later entries, it is presumed to lack those that the member which it asked lacks.
* (O4) A voter that lacks entries remembers its witness for WITNESS_SECONDS, and tells those that
  ask. So a witness counts while it reboots, and for the voters that cannot reach it.
* A voter that neither runs nor asks again loses its turn. So its death keeps no other voter down.
"""

from collections.abc import Collection, Iterator, Mapping

from msgspec import Struct

from keel.mesh.membership.majority import is_majority
from keel.values.types import EtcdMemberId, SigningKey

TURN_SECONDS = 120.0
"""A voter's etcd runs within this time after its last request, and then reports that itself."""

WITNESS_SECONDS = 600.0  # After that, a silent witness may be dead, and must keep no voter down.

LogIndex = int


class Gap(Struct, frozen=True, kw_only=True):
    """A voter's log ended at `end` when the entries up to `commit` were committed."""

    member_id: EtcdMemberId
    end: LogIndex
    commit: LogIndex
    end_term: int | None = None


class Turn(Struct, frozen=True, kw_only=True):
    """An entry of a member's queue."""

    gap: Gap
    asked_at: float  # by that member's monotonic clock


class AskLogEnd(Struct, frozen=True, kw_only=True):
    """The sender is about to start etcd with a log that ends at `end`."""

    member_id: EtcdMemberId
    end: LogIndex
    end_term: int | None = None

    def __post_init__(self) -> None:
        if not (0 <= self.member_id < 2**64 and 0 <= self.end < 2**64):
            raise ValueError("etcd's IDs and indexes must be unsigned 64-bit numbers")


class Witness(Struct, frozen=True, kw_only=True):
    """What a witness has reported earlier, or to another voter (O4)."""

    key: SigningKey
    commit: LogIndex
    applied: LogIndex
    applied_term: int
    voters: tuple[EtcdMemberId, ...]

    def as_report(self) -> "LogReport":
        return LogReport(
            commit=self.commit,
            applied=self.applied,
            applied_term=self.applied_term,
            voters=self.voters,
        )


class LogReport(Struct, frozen=True, kw_only=True):
    """How far a member's log goes. A member without data has the ID 0."""

    member_id: EtcdMemberId = EtcdMemberId(0)
    commit: LogIndex = 0  # The entries up to this one are committed.
    end: LogIndex | None = None  # None if it is not known
    end_term: int | None = None  # None while the log follows a leader
    applied: LogIndex = 0  # a committed entry, if the report is from the disk
    applied_term: int = 0
    voters: tuple[EtcdMemberId, ...] = ()
    is_running: bool = False
    is_restored: bool = False  # The start guard refuses this disk.
    earlier: tuple[Gap, ...] = ()  # the voters that have asked this member before the sender (O1)
    later: tuple[EtcdMemberId, ...] = ()  # those that have asked after the sender
    witness: Witness | None = None  # It had entries that this member lacked at its start (O4).


def current(queue: Collection[Turn], now: float) -> list[Turn]:
    return [turn for turn in queue if now - turn.asked_at < TURN_SECONDS]


def queued(queue: Collection[Turn], new: Turn) -> tuple[Turn, ...]:
    """Return the queue with this voter. A voter whose gap is unchanged keeps its turn."""
    turns = current(queue, new.asked_at)
    if any(turn.gap == new.gap for turn in turns):
        return tuple(new if turn.gap == new.gap else turn for turn in turns)
    return (*(turn for turn in turns if turn.gap.member_id != new.gap.member_id), new)


def useful_end(end: LogIndex, term: int | None, witness: LogReport) -> LogIndex:
    """Return how far a log that ends with this term can agree with the witness (O2)."""
    is_outdated = term is not None and term < witness.applied_term
    return min(end, witness.applied - 1) if is_outdated else end


def find_earlier(
    own: AskLogEnd, witness: LogReport, reports: Mapping[EtcdMemberId, LogReport]
) -> frozenset[EtcdMemberId]:
    """Return the voters that must catch up before this one starts. Empty if this one may start.

    `reports` may include this voter's own report, with all the voters that have asked it.
    """
    if own.member_id not in witness.voters:
        return frozenset()
    own_end = useful_end(own.end, own.end_term, witness)
    ends = {
        report.member_id: useful_end(report.end, report.end_term, witness)
        for report in reports.values()
        if report.end is not None
    }
    gaps = [
        gap
        for gap in (*witness.earlier, *_unknown_to(witness, reports, ends))
        if _still_counts(gap, reports.get(gap.member_id), ends.get(gap.member_id, 0))
    ]
    gaps += [
        Gap(member_id=voter, end=end, commit=witness.commit)
        for voter, end in ends.items()
        if reports[voter].is_running
    ]
    for entry in sorted({gap.commit for gap in gaps}, reverse=True):
        lacking = {gap.member_id for gap in gaps if gap.end < entry <= gap.commit}
        others = lacking.intersection(witness.voters) - {own.member_id}
        if own_end < entry and is_majority(len(others) + 1, of=len(witness.voters)):
            return frozenset(others)
    return frozenset()


def _unknown_to(
    witness: LogReport,
    reports: Mapping[EtcdMemberId, LogReport],
    ends: Mapping[EtcdMemberId, LogIndex],
) -> Iterator[Gap]:
    """Yield the voters that may be starting without an answer from the witness (O3)."""
    known = {*(gap.member_id for gap in witness.earlier), *witness.later}
    for asked, report in reports.items():
        if asked not in witness.voters:  # It may have the data of a cluster from before a reset.
            continue
        for gap in (gap for gap in report.earlier if gap.member_id not in known):
            if gap.commit <= witness.commit:
                yield gap
            if asked in ends:
                both = max(useful_end(gap.end, gap.end_term, witness), ends[asked])
                yield Gap(member_id=gap.member_id, end=both, commit=witness.commit)


def _still_counts(gap: Gap, report: LogReport | None, end: LogIndex) -> bool:
    """A voter that is silent now may be running."""
    if report is None:
        return True
    has_caught_up = max(report.commit, end) >= gap.commit
    return not has_caught_up and (report.is_running or not report.is_restored)
