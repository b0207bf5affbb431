"""What happened during a storm, and what follows from it. Pure. All times are Unix times."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import combinations, pairwise

Span = tuple[float, float]
PAUSE_SECONDS = 5
"""A shorter time without a commit is no pause."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Commit:
    key: str
    server: str
    timeline: int
    sent: float
    acknowledged: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Outage:
    hosts: frozenset[str]
    """One host, or the two ends of a link."""
    span: Span


def split_brain(commits: Sequence[Commit]) -> list[Commit]:
    """Return the commits that a host has accepted after its successor's first acknowledgment."""
    firsts: dict[int, Commit] = {}
    for commit in sorted(commits, key=lambda one: one.acknowledged):
        firsts.setdefault(commit.timeline, commit)

    def is_late(commit: Commit) -> bool:
        successors = (first for first in firsts.values() if first.timeline > commit.timeline)
        return any(first.acknowledged < commit.sent for first in successors)

    return [one for one in commits if one.server != firsts[one.timeline].server or is_late(one)]


def pauses(commits: Iterable[Commit]) -> list[Span]:
    """Return the times in which no application got a commit."""
    moments = sorted(commit.acknowledged for commit in commits)
    return [(early, late) for early, late in pairwise(moments) if late - early > PAUSE_SECONDS]


def uncovered(whole: Span, spans: Iterable[Span]) -> list[Span]:
    """Return the parts of `whole` that lie in none of the spans."""
    position, last = whole
    parts = []
    for begin, end in [*sorted(spans), (last, last)]:
        if position < min(begin, last):
            parts.append((position, min(begin, last)))
        position = max(position, end)
    return parts


def chances(whole: Span, hosts: Sequence[str], outages: Sequence[Outage]) -> list[Span]:
    """Return each stretch in which one pair of hosts and the link between them had no fault."""
    return [
        part
        for pair in combinations(hosts, 2)
        for part in uncovered(whole, (one.span for one in outages if one.hosts <= set(pair)))
    ]


def recovery_seconds(pause: Span, hosts: Sequence[str], outages: Sequence[Outage]) -> float:
    """Return the longest time for which two hosts and their link were up during the pause."""
    return max((end - begin for begin, end in chances(pause, hosts, outages)), default=0)


def longest_stall(
    full: Outage, paused: Iterable[Span], hosts: Sequence[str], outages: Sequence[Outage]
) -> float:
    """Return the longest time without a commit in which a full disk was the hosts' only fault."""
    others = [one.span for one in outages if one != full and one.hosts <= set(hosts)]
    first, last = full.span
    overlaps = ((max(begin, first), min(end, last)) for begin, end in paused)
    parts = (part for overlap in overlaps for part in uncovered(overlap, others))
    return max((end - begin for begin, end in parts), default=0)


def availability(
    whole: Span, paused: Sequence[Span], hosts: Sequence[str], outages: Sequence[Outage]
) -> float:
    """Return the share without a pause of the time in which two hosts and their link were up."""

    def seconds_outside(spans: Iterable[Span]) -> float:
        return sum(end - begin for begin, end in uncovered(whole, spans))

    hopeless = uncovered(whole, chances(whole, hosts, outages))
    return seconds_outside([*hopeless, *paused]) / seconds_outside(hopeless)
