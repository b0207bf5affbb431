"""Combines the members' reports of their paths, and computes etcd's fault tolerance. Pure.

The fault tolerance is the largest number N for which the following is true. Whichever N members
fail, voters or not, a quorum of serving voters remains in which every two voters reach each other.

A leader needs only its own paths to a quorum. But an election is certain to succeed only if the
voter with the newest log reaches a quorum, and that can be any voter.

Two voters with a relayed path still reach each other while any member remains that can relay and
has a direct path to both. The path finder moves the pair to that member. keel does not test such a
spare relay. A relayed path causes no warning, because an alert that the operator cannot clear would
hide other alerts.

Invariants:
* The result depends only on the reports and on the serving voters. So members that receive the same
  answers compute the same result.
* (T1) If both ends report a path, the worse report counts. So a member that lies can lower the
  result at most as far as its own failure would, and cannot hide what the other end reports.
* A path that neither end reports counts as direct, but never as part of a relayed path.
* (T2) The result is exact for up to nine serving voters. For more, it may be too low, never too
  high.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum
from itertools import combinations

from msgspec import Struct

from keel.mesh.reach.messages import MemberPath, PathKind
from keel.values.record_types import StateRecord
from keel.values.types import SigningKey

MAX_EXACT_VOTERS = 9  # The cost of the exact search grows exponentially.

Keys = frozenset[SigningKey]
Pair = tuple[SigningKey, SigningKey]
Report = Mapping[SigningKey, MemberPath]
"""One member's paths. The member has no path to a member that the report omits."""


class LinkKind(StrEnum):
    """The values appear in JSON and in the metrics."""

    DIRECT = "direct"
    RELAYED = "relayed"
    NONE = "none"
    UNKNOWN = "unknown"


class Link(Struct, frozen=True):
    """The path between two members, by the reports of both."""

    kind: LinkKind
    relay: SigningKey | None = None


class Topology(Struct, frozen=True, kw_only=True):
    reports: Mapping[SigningKey, Report]  # by the reporting member
    can_relay: Keys

    def link(self, one: SigningKey, other: SigningKey) -> Link:
        """Return the worse of the two reports (T1). The order of the arguments has no effect."""
        first, second = sorted((one, other))
        claims = [
            self.reports[reporter].get(peer) or MemberPath(member=peer, kind=PathKind.NONE)
            for reporter, peer in ((first, second), (second, first))
            if reporter in self.reports
        ]
        if not claims:
            return Link(LinkKind.UNKNOWN)
        if any(claim.kind is PathKind.NONE for claim in claims):
            return Link(LinkKind.NONE)
        relay = next((claim.relay for claim in claims if claim.relay), None)
        return Link(LinkKind.RELAYED, relay) if relay else Link(LinkKind.DIRECT)

    def possible_relays(self, one: SigningKey, other: SigningKey) -> Keys:
        """Return the members that can relay and have a direct path to both members."""
        return frozenset(
            relay
            for relay in self.can_relay - {one, other}
            if self.link(one, relay).kind is LinkKind.DIRECT
            and self.link(other, relay).kind is LinkKind.DIRECT
        )


class Tolerance(Struct, frozen=True, kw_only=True):
    """`failures` is the fault tolerance. It is also 0 if no quorum reaches each other.

    `limited_by` is a smallest set of members whose failure leaves no working quorum.
    It is None if direct paths would give the same number, or if the number is not exact (T2).
    """

    failures: int
    limited_by: Keys | None = None


def fault_tolerance(topology: Topology, serving: Collection[SigningKey], quorum: int) -> Tolerance:
    """`serving` are the voters whose etcd serves. `quorum` is a majority of all voters."""
    voters = sorted(serving)
    spare = len(voters) - quorum
    indirect = _indirect_pairs(topology, voters)
    if spare <= 0 or not indirect or len(voters) > MAX_EXACT_VOTERS:
        return Tolerance(failures=max(0, spare - _voters_to_ignore(indirect)))
    relays = _relays(topology, indirect)
    # Failures that stop the cluster must include a member of every working quorum, or one of its
    # relays. So each round extends each set only by the members that one such quorum needs.
    candidates = {Keys()}
    for size in range(spare + 1):
        larger = set()
        for failed in sorted(candidates, key=sorted):
            needed = _working_quorum(voters, quorum, relays, failed)
            if needed is None:
                return Tolerance(failures=max(0, size - 1), limited_by=failed)
            larger |= {failed | {member} for member in needed}
        candidates = larger
    return Tolerance(failures=spare)


def survives(topology: Topology, voters: Keys, quorum: int, failed: Keys) -> bool:
    """Whether a working quorum remains after these failures. A large cluster is only counted."""
    if len(voters) > MAX_EXACT_VOTERS:
        return len(voters - failed) >= quorum
    remaining = sorted(voters - failed)
    relays = _relays(topology, _indirect_pairs(topology, remaining))
    return _working_quorum(remaining, quorum, relays, failed) is not None


def _indirect_pairs(topology: Topology, voters: Sequence[SigningKey]) -> dict[Pair, LinkKind]:
    return {
        pair: kind
        for pair in combinations(voters, 2)
        if (kind := topology.link(*pair).kind) in (LinkKind.RELAYED, LinkKind.NONE)
    }


def _relays(topology: Topology, indirect: Mapping[Pair, LinkKind]) -> dict[Pair, Keys]:
    return {
        pair: topology.possible_relays(*pair) if kind is LinkKind.RELAYED else Keys()
        for pair, kind in indirect.items()
    }


def _voters_to_ignore(indirect: Collection[Pair]) -> int:
    """Return a number of voters without which all paths are direct. It need not be the smallest."""
    count = 0
    while indirect:
        ((worst, _),) = Counter(voter for pair in indirect for voter in pair).most_common(1)
        indirect = [pair for pair in indirect if worst not in pair]
        count += 1
    return count


def _working_quorum(
    voters: Sequence[SigningKey], quorum: int, relays: Mapping[Pair, Keys], failed: Keys
) -> Keys | None:
    """Return a quorum that reaches each other, with the relays that it needs, or None.

    `relays` has the possible relays of each pair of voters that has no direct path.
    """
    remaining = {pair: members - failed for pair, members in relays.items()}
    apart = {pair for pair, members in remaining.items() if not members}
    for group in combinations([voter for voter in voters if voter not in failed], quorum):
        pairs = list(combinations(group, 2))
        if apart.isdisjoint(pairs):
            return Keys(group) | {min(remaining[pair]) for pair in pairs if pair in remaining}
    return None


class LastPath(StateRecord, frozen=True, kw_only=True):
    """How this node reached a member when that member last responded.

    This node can find the member again only while one of the members in `needs` is running. That is
    the relay of a `relayed` path, or any reachable member for a direct path between two routers
    that admit only replies. `needs` is empty for every other path.
    """

    relayed: bool = False
    needs: tuple[SigningKey, ...] = ()
