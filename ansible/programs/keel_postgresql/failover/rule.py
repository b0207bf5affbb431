"""Decides whether a host may be promoted. Pure.

Patroni's own election is not enough. It drops a missing standby from the quorum without waiting for
the other one to catch up, and then promotes that other one without a vote (seen in 4.0.7).

Invariants:
(F1) Every acknowledged commit is on two hosts, so of n hosts any n - 1 have it. A candidate is
     promoted only if that many hosts, itself included, are not ahead of it. The exceptions are
     (F4), and the operator's consent in guard.py.
(F2) A host counts only if its position is final: the host has replayed all of its log, and no
     former primary can still send it more.
(F3) No two promotions begin the same timeline, so a higher timeline is a later history. Each
     promotion is recorded in etcd before it happens. While the recorded timeline may exist, no host
     of an earlier timeline is promoted.
(F4) The host of the last promotion needs no other host, because nobody has been promoted since. It
     still yields to a host that is ahead, because its disk or etcd may have gone back in time.

The rule relies on three facts. tests/database/search loses commits without any one of them:
* Only hosts confirm commits (synchronous_standby_names in the role's defaults).
* An empty host copies only a promoted primary (repair/transfer.py).
* A former primary does not take the lock after a promotion was allowed. keys.py ensures that,
  unless its Patroni acts on an outdated cache.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto


@dataclass(frozen=True, order=True)
class Position:
    """The end of a host's log. A former primary may have more log, but of an earlier timeline."""

    timeline: int
    offset: int


@dataclass(frozen=True, kw_only=True)
class Report:
    """What a host's server says about itself."""

    name: str
    position: Position
    is_replaying: bool = False
    has_other_source: bool = False
    """The host is a primary, or takes its log from a host other than the candidate."""
    has_old_data: bool = False
    """A repair has put aside data that may have more commits than this server."""

    @property
    def is_final(self) -> bool:
        return not (self.is_replaying or self.has_other_source or self.has_old_data)


@dataclass(frozen=True, kw_only=True)
class Promotion:
    name: str
    timeline: int
    """The timeline that the promotion begins."""


@dataclass(frozen=True, kw_only=True)
class Survey:
    own: Report
    others: Sequence[Report]
    hosts: int
    """The number of all hosts, including those that have not reported."""
    last: Promotion | None

    @property
    def was_primary(self) -> bool:
        return self.last == Promotion(name=self.own.name, timeline=self.own.position.timeline)

    @property
    def witnesses(self) -> list[str]:
        """The hosts that have no log that the candidate lacks, and cannot get any (F2)."""
        own = self.own
        # The candidate may stream up to its promotion, and keeps all that it confirms until then.
        names = [] if own.has_old_data else [own.name]
        names += [one.name for one in self.others if one.position <= own.position and one.is_final]
        return sorted(names)


class Answer(Enum):
    YES = auto()
    NOT_YET = auto()
    NO = auto()


@dataclass(frozen=True)
class Verdict:
    answer: Answer
    reason: str
    """Completes a sentence after `because`."""


class Impasse(Exception):
    """No host would be promoted. The text completes a sentence after `because`."""


def decide(survey: Survey) -> Verdict:
    own = survey.own
    if own.is_replaying:
        return Verdict(Answer.NOT_YET, "this host still replays its log")
    ahead = [one.name for one in survey.others if one.position > own.position]
    behind = [one for one in survey.others if one.position <= own.position]
    yields = Verdict(Answer.NO, f"the log of {' and '.join(ahead)} is ahead")
    # A later timeline may have commits that this host lacks (F3).
    if (last := survey.last) and _may_exist(last, own, behind):
        reason = f"{last.name} may have commits of timeline {last.timeline}, and has not reported"
        return yields if ahead else Verdict(Answer.NOT_YET, reason)
    witnesses, needed = survey.witnesses, survey.hosts - 1
    if len(witnesses) >= needed:  # One of these hosts has each acknowledged commit (F1).
        return Verdict(Answer.YES, f"it has all the log of {' and '.join(witnesses)}")
    if ahead and 1 + len(behind) < needed:
        return yields
    if survey.was_primary and not ahead:  # Nobody has been promoted since (F4).
        return Verdict(Answer.YES, "it was the last primary")
    return Verdict(
        Answer.NOT_YET,
        f"it needs the final position of {needed} of the {survey.hosts} hosts,"
        f" and has only that of {' and '.join(witnesses) or 'none'}",
    )


def foresee(
    timelines: Mapping[str, int | None],
    hosts: Collection[str],
    last: Promotion | None = None,
    *,
    with_old_data: Collection[str] = (),
    may_lead_alone: bool = False,
) -> None:
    """Raise Impasse if the guard will allow none of these hosts, even once all of them report.

    `timelines` has None for a timeline that is not known. With `may_lead_alone`, the last primary
    needs no other host (F4).
    """
    newest = last.timeline if last else 1
    reports = [
        Report(
            name=name, position=Position(timeline or newest, 0), has_old_data=name in with_old_data
        )
        for name, timeline in timelines.items()
    ]
    everyone = {*hosts, *timelines}
    for own in reports:
        others = [one for one in reports if one is not own]
        survey = Survey(own=own, others=others, hosts=len(everyone), last=last)
        if decide(survey if may_lead_alone else not_alone(survey)).answer is Answer.YES:
            return
    if last and reports and all(_may_exist(last, own, reports) for own in reports):
        raise Impasse(f"only {last.name} can have the commits of timeline {last.timeline}")
    missing = sorted(everyone - {one.name for one in reports if one.is_final})
    raise Impasse(f"a promotion needs the data of {len(missing) - 1} more of {', '.join(missing)}")


def not_alone(survey: Survey) -> Survey:
    """Return the survey without the last primary's privilege (F4)."""
    return replace(survey, last=None) if survey.was_primary else survey


def _may_exist(last: Promotion, own: Report, behind: Sequence[Report]) -> bool:
    """Return whether the last promotion may have begun a timeline that this host lacks."""
    if last.timeline <= own.position.timeline or last.name == own.name:
        return False
    # That host's own report shows that it was never promoted.
    return not any(one.name == last.name and one.is_final for one in behind)
