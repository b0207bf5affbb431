"""Decides which records stay when one kind exceeds the roster's limit.

A member can admit any number of keys of its own, and each key may sign up to the limit per author.
Such a flood must not displace the records of other members: without its removal a removed key would
be a member again, and without its admission a member would be out. So records are counted by
*branch*: a member together with all keys that it admitted, directly or not.

Invariants:
(B1) A record is charged to its author, and to every member on a shortest chain of admissions from
     the founder to the author. The founder is never charged, because its branch is the whole mesh.
(B2) A member's *penalty* grows by one with each eighth of the limit that was charged to it, in
     records or in bytes. A key has the highest penalty of the members on its chain.
(B3) Of several shortest chains, the one with the lowest penalty counts. So a flooder cannot raise
     the penalty of another member by admitting that member again.
(B4) Records are ranked by the author's distance from the founder plus its penalty. They are charged
     from the founder outward, so an admission never ranks before the chain that it depends on.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from keel.mesh.membership.branches import nearest_admitters
from keel.mesh.membership.validation import VerifiedRecord
from keel.values.types import SigningKey

MAX_DEPTH = 8
"""A key further from the founder counts as its admitter at this distance. That bounds the work."""
STEPS = 8
"""The penalty of a branch that fills the whole limit."""


class Branches:
    """Counts the records of one kind for each branch. `max_records` and `max_bytes` are limits."""

    def __init__(
        self,
        distance: Mapping[SigningKey, int],
        admissions: Iterable[VerifiedRecord],
        *,
        max_records: int,
        max_bytes: int,
    ) -> None:
        self._distance = distance
        self._max_records = max_records
        self._max_bytes = max_bytes
        self._admitters = nearest_admitters(distance, admissions)

        self._charged_to: dict[SigningKey, set[SigningKey]] = {}
        """The members that a key's records are charged to (B1)."""
        self._counts_as: dict[SigningKey, set[SigningKey]] = {}
        """The key itself, or beyond MAX_DEPTH the keys at that depth on its chains."""
        for key in sorted(distance, key=distance.__getitem__):
            self._add_key(key)

        self._records: Counter[SigningKey] = Counter()
        self._bytes: Counter[SigningKey] = Counter()
        self._own_penalty: Counter[SigningKey] = Counter()
        self._penalty_cache: dict[SigningKey, int] = {}

    def rank(self, entries: Iterable[VerifiedRecord]) -> list[VerifiedRecord]:
        """Charge these records, and return them in the order in which they are kept (B4)."""
        outward = sorted(entries, key=lambda entry: (self._distance[entry.signer], entry.record))
        ranks = {}
        for entry in outward:
            penalty = min(map(self._penalty, self._counts_as[entry.signer]))
            ranks[entry.record] = self._distance[entry.signer] + penalty
            self._charge(entry)
        return sorted(outward, key=lambda entry: ranks[entry.record])

    def _add_key(self, key: SigningKey) -> None:
        """Add a key. The key's admitters must have been added before."""
        distance = self._distance[key]
        self._charged_to[key] = {key} if 0 < distance <= MAX_DEPTH else set()
        self._counts_as[key] = {key} if distance <= MAX_DEPTH else set()
        for admitter in self._admitters[key]:
            self._charged_to[key] |= self._charged_to[admitter]
            if distance > MAX_DEPTH:
                self._counts_as[key] |= self._counts_as[admitter]

    def _charge(self, entry: VerifiedRecord) -> None:
        for key in self._charged_to[entry.signer]:
            self._records[key] += 1
            self._bytes[key] += len(entry.raw)
            by_records = self._records[key] * STEPS // self._max_records
            by_bytes = self._bytes[key] * STEPS // self._max_bytes
            penalty = max(by_records, by_bytes)
            if penalty != self._own_penalty[key]:
                self._own_penalty[key] = penalty
                self._penalty_cache.clear()

    def _penalty(self, key: SigningKey) -> int:
        """Return the penalty of a key within MAX_DEPTH (B2, B3)."""
        if key not in self._penalty_cache:
            inherited = min(map(self._penalty, self._admitters[key]), default=0)
            self._penalty_cache[key] = max(self._own_penalty[key], inherited)
        return self._penalty_cache[key]
