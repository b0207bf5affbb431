"""Decides with which members a starting voter may exchange Raft's messages. Pure.

A voter whose disk has gone back in time has forgotten entries that it acknowledged. Together with
voters that have missed those entries, it could elect a leader that drops them. Nothing may show
whose disk that is. So one rule holds for every voter, from its start until its etcd serves:

    A voter that lacks a committed entry talks only to members that have that entry.

Such a voter can neither win an election nor elect a member that lacks the entry. Every rightful
leader has the entry, so an intact majority always serves. keel.mesh.etcd.local.fence applies the
rule, and tests/etcd/local/test_fence_search.py searches its states. A voter whose own list has no
other voter needs no message to win, so keel.mesh.etcd.local.start_guard refuses its start instead.

Invariants:
* The rule counts no voters and compares no times.
* A *witness* is a member that has reported a committed entry. That entry counts until the witness
  reports that it no longer has the entry, or is removed from the mesh. Silence changes nothing.
* A voter lacks no entry up to its own commit index. Another entry at such an index is from a lost
  history, which no fence could save.
* A voter passes on the newest such entry. So a witness counts for the voters that cannot reach it.
* A member is inside the fence only if its last report had every entry that this voter lacks. A
  member that has not reported since this start is outside.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct

from keel.values.types import SigningKey

UNLIMITED = 2**64 - 1
"""The end of a leader's log, which gets every entry of its term."""


class Entry(Struct, frozen=True, kw_only=True):
    """A position in the log. An etcd that is asked without its member's channel names no term."""

    index: int
    term: int | None = None

    def includes(self, other: "Entry") -> bool:
        """Whether a log that ends here has that committed entry, by Raft's order of logs."""
        if self.term is None or other.term is None:
            return self.index >= other.index
        return (self.term, self.index) >= (other.term, other.index)


NOTHING = Entry(index=0)


class Log(Struct, frozen=True, kw_only=True):
    """A member's report. The defaults stand for a member without data of this cluster."""

    end: Entry = NOTHING
    committed: Entry = NOTHING
    passed_on: tuple[SigningKey, Entry] | None = None  # a witness, and its committed entry


class Known(Struct, frozen=True, kw_only=True):
    """What a voter has heard of the other members' logs."""

    ends: dict[SigningKey, Entry] = {}
    committed: dict[SigningKey, Entry] = {}  # by witness

    def newest(self) -> tuple[SigningKey, Entry] | None:
        return max(self.committed.items(), key=lambda item: item[1].index, default=None)


def learn(known: Known, logs: Mapping[SigningKey, Log], others: Collection[SigningKey]) -> Known:
    """Add the logs of the members that have just responded. `others` are the mesh's members."""
    committed = dict(known.committed)
    for witness, entry in filter(None, (log.passed_on for log in logs.values())):
        committed[witness] = _later(committed.get(witness, NOTHING), entry)
    for member, log in logs.items():
        # After a power cut, a witness has entries of which it no longer knows the commit.
        earlier = committed.get(member, NOTHING)
        committed[member] = _later(earlier if log.end.includes(earlier) else NOTHING, log.committed)
    return Known(
        ends=known.ends | {member: log.end for member, log in logs.items()},
        committed={key: entry for key, entry in committed.items() if key in others and entry.index},
    )


def _later(one: Entry, other: Entry) -> Entry:
    """Terms only rise in a log, so the term of either entry is a lower bound for the later one."""
    return Entry(
        index=max(one.index, other.index), term=max(one.term or 0, other.term or 0) or None
    )


def missing(own: Log, known: Known) -> dict[SigningKey, Entry]:
    """Return the committed entries that this voter lacks, by witness."""
    return {
        key: entry
        for key, entry in known.committed.items()
        if entry.index > own.committed.index and not own.end.includes(entry)
    }


def inside(own: Log, known: Known) -> frozenset[SigningKey] | None:
    """Return the members to which this voter may talk, or None if it needs no fence."""
    lacked = missing(own, known).values()
    if not lacked:
        return None
    return frozenset(key for key, end in known.ends.items() if all(map(end.includes, lacked)))
