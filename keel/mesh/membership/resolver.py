"""Decides which keys are members, by weighing admissions against removals and votes.

The result does not depend on the order in which the records arrived.

Invariants:
* (S1) A key is *rooted* if a chain of standing admissions leads to it from the founder. A key is
  *live*, and thus a member, if it is rooted and no removal counts against it.
* (S2) An admission or a removal *stands* if its author is rooted and not removed. A record of a
  removed author stands only if at least one record that removed the author lists it as standing.
* A removal *counts* if it stands, and its author is the subject or the subject's admitter. It also
  counts if it stands and proves that author and subject are trust roots of each other.
* (S3) If a key has several admitters that are not removed, only the one nearest to the founder may
  remove it. At equal distance, the lower key may. Otherwise any member could remove any other
  member by admitting it again.
* (S4) Removals are ordered by their author's distance from the founder, and then by hash. The first
  removal that counts is applied, and the search starts again. So if two members remove each other,
  the one nearer to the founder stays. The distance ignores removals, because the order would
  otherwise depend on its own result.
* (S5) A majority of votes is applied before all removals. Otherwise a founder that was voted out
  could remove the voters. Which keys may vote is decided once, without regard to votes.
* (S6) A removal that a recovery key has signed is applied before everything else.
* (S7) In a mesh with a recovery key, only the votes that the first key lists as settled count. The
  right of a removed admitter does not pass to the next admitter (S3), except for settled removals.
  So a member's own records cannot remove a member that is as near to the founder.
* (S8) The recovery keys form a chain. A key follows the previous key if that key has signed it, or
  if its author is the *senior* member according to the earlier keys. The senior member is the live
  member nearest to the founder, and among those the one that was admitted first. Of several
  candidates, one that the previous key has signed wins, and then that of the more senior author.

SECURITY.md says what a stolen member can do under these rules.
"""

from collections import defaultdict
from collections.abc import Mapping
from datetime import datetime

from msgspec import Struct

from keel.mesh.membership import votes
from keel.mesh.membership.records import Admission, Ballot, KeyRemoval, RecoveryKey, Removal
from keel.mesh.membership.roster import Roster
from keel.mesh.membership.validation import VerifiedRecord
from keel.values.types import RecordHash, SigningKey

Seniority = tuple[int, list[tuple[datetime, RecordHash]]]
"""The lower value is the more senior."""


class Recovery(Struct, frozen=True):
    """The recovery keys, oldest first (S8). `settled` is None in a mesh without one (S7)."""

    keys: tuple[RecoveryKey, ...] = ()
    settled: frozenset[RecordHash] | None = None


class Resolution:
    """A roster after the votes in `tallies`, and then the removals, have been applied."""

    def __init__(
        self, roster: Roster, tallies: Mapping[SigningKey, votes.Tally], recovery: Recovery
    ) -> None:
        self.recovery = recovery
        self.tallies = tallies
        self.removed = {key: set(tally.votes) for key, tally in tallies.items() if tally.counts}
        """The removals and votes that count against each key."""
        self._listed = {key: set(tallies[key].listed) for key in self.removed}
        self._founder = roster.founding.genesis.ed25519
        self._distance = roster.distance
        self._by_author: dict[SigningKey, list[VerifiedRecord]] = defaultdict(list)
        self._by_subject: dict[SigningKey, list[VerifiedRecord]] = defaultdict(list)
        recovery_keys = {record.key for record in recovery.keys}
        removals = []
        for _, entry in sorted(roster.entries.items()):
            if isinstance(entry.body, Admission):
                self._by_author[entry.signer].append(entry)
                self._by_subject[entry.body.ed25519].append(entry)
            elif isinstance(entry.body, Removal):
                removals.append((entry, entry.body))
            # The recovery key's removals are applied before everything else (S6).
            elif isinstance(entry.body, KeyRemoval) and entry.body.key in recovery_keys:
                self._note_removed(entry, entry.body)
        self._find_rooted()
        self._apply(sorted(removals, key=lambda pair: self._distance[pair[0].signer]))
        self.live = self._rooted.keys() - self.removed.keys()

    def stands(self, entry: VerifiedRecord) -> bool:
        """Return whether an admission or a removal stands (S2)."""
        if entry.signer not in self._rooted:
            return False
        return entry.signer not in self.removed or entry.record in self._listed[entry.signer]

    def chain(self, key: SigningKey) -> list[VerifiedRecord]:
        """Return the admissions that lead from the founder to a rooted key."""
        chain: list[VerifiedRecord] = []
        while entry := self._rooted[key]:
            chain.insert(0, entry)
            key = entry.signer
        return chain

    def admissions(self, key: SigningKey) -> list[VerifiedRecord]:
        """Return each admitter's newest standing admission of the key, nearest admitter first."""
        newest: dict[SigningKey, VerifiedRecord] = {}
        for entry in filter(self.stands, self._admissions_of(key)):
            if entry.admission.time > newest.setdefault(entry.signer, entry).admission.time:
                newest[entry.signer] = entry
        return [newest[author] for author in sorted(newest, key=self._rank)]

    def remover(
        self, key: SigningKey, *, removal: VerifiedRecord | None = None
    ) -> SigningKey | None:
        """Return the admitter that may remove the key (S3, S7).

        The author of a standing `removal` is a candidate even if it has been removed since.
        """
        author = removal.signer if removal else None
        admissions = self._admissions_of(key)
        settled = self.recovery.settled
        right_passes_on = settled is None or (removal is not None and removal.record in settled)
        if right_passes_on:
            rooted = {entry.signer for entry in admissions} & self._rooted.keys()
            candidates = sorted(rooted, key=self._rank)
        else:
            # An admission that does not stand must not take the right away from the real admitter.
            standing = {entry.signer for entry in admissions if self.stands(entry)}
            candidates = sorted(standing, key=self._rank)[:1]
        return next((by for by in candidates if by == author or by not in self.removed), None)

    def seniority(self, key: SigningKey) -> Seniority:
        """Rank a rooted key (S8). A member can only admit keys that rank behind its own."""
        chain = self.chain(key)
        return len(chain), [(entry.admission.time, entry.record) for entry in chain]

    def _admissions_of(self, key: SigningKey) -> list[VerifiedRecord]:
        """Return the admissions of a key. Admissions of the founder are ignored."""
        return [] if key == self._founder else self._by_subject[key]

    def _rank(self, key: SigningKey) -> tuple[int, SigningKey]:
        return self._distance[key], key

    def _find_rooted(self) -> None:
        """Map each rooted key to the admission that reaches it first, breadth first (S1)."""
        self._rooted: dict[SigningKey, VerifiedRecord | None] = {self._founder: None}
        queue = [self._founder]
        for key in queue:
            for entry in filter(self.stands, self._by_author[key]):
                if entry.admission.ed25519 not in self._rooted:
                    self._rooted[entry.admission.ed25519] = entry
                    queue.append(entry.admission.ed25519)

    def _apply(self, removals: list[tuple[VerifiedRecord, Removal]]) -> None:
        # The search starts again after each removal (S4).
        while first := next((pair for pair in removals if self._counts(*pair)), None):
            removals.remove(first)
            entry, removal = first
            self._note_removed(entry, removal)
            if self._by_author[removal.subject]:  # else no chain leads through it
                self._find_rooted()

    def _note_removed(self, entry: VerifiedRecord, removal: Removal | KeyRemoval) -> None:
        self.removed.setdefault(removal.subject, set()).add(entry.record)
        self._listed.setdefault(removal.subject, set()).update(removal.standing)

    def _counts(self, entry: VerifiedRecord, removal: Removal) -> bool:
        if not self.stands(entry):
            return False
        if entry.signer == removal.subject or removal.grounds:
            return True
        return entry.signer == self.remover(removal.subject, removal=entry)


def resolve(roster: Roster) -> Resolution:
    recovery = Recovery()
    while (successor := _next_key(roster, recovery)) is not None:
        recovery = Recovery((*recovery.keys, successor), _settled(recovery, successor))
    return _resolve_with(roster, recovery)


def _resolve_with(roster: Roster, recovery: Recovery) -> Resolution:
    """Count the votes (S5). Each removal may shrink the electorate of ballots, so count again."""
    without_votes = Resolution(roster, {}, recovery)
    removed = set(without_votes.removed)
    while True:
        tallies = votes.count(roster, without_votes.stands, removed=removed, only=recovery.settled)
        resolution = Resolution(roster, tallies, recovery) if tallies else without_votes
        if resolution.removed.keys() <= removed or not roster.bodies(Ballot):
            return resolution
        removed |= resolution.removed.keys()


def _next_key(roster: Roster, recovery: Recovery) -> RecoveryKey | None:
    """Return the key that follows the given ones (S8)."""
    known = [record.key for record in recovery.keys]
    previous = known[-1] if known else None
    by_senior: list[tuple[Seniority, RecoveryKey]] = []
    for _, entry in sorted(roster.entries.items()):
        record = entry.body
        if not isinstance(record, RecoveryKey):
            continue
        if record.previous != previous or record.key in known:
            continue
        if record.handed_over:
            return record
        before = _resolve_with(roster, Recovery(recovery.keys, _settled(recovery, record)))
        if before.stands(entry):
            seniority = before.seniority(entry.signer)
            if all(seniority <= before.seniority(key) for key in before.live):
                by_senior.append((seniority, record))
    return min(by_senior, key=lambda pair: pair[0])[1] if by_senior else None


def _settled(recovery: Recovery, successor: RecoveryKey) -> frozenset[RecordHash]:
    """Only the first key settles anything (S7)."""
    return frozenset(successor.settled) if recovery.settled is None else recovery.settled
