"""Decides whether a host may be promoted. Pure.

Patroni's own election is not enough. It drops a missing standby from the quorum without waiting for
the other one to catch up, and then promotes that other one without a vote (seen in 4.0.7).

Invariants:
(F1) Every acknowledged commit is on two hosts, so of n hosts any n - 1 have it. A candidate is
     promoted only if that many hosts, itself included, are not ahead of it. These hosts are its
     witnesses. The only exception is the operator's consent in guard.py.
(F2) A host counts only if its position is final: the host has replayed all of its log, and no
     former primary can still send it more.
(F3) No two promotions begin the same timeline, so a higher timeline is a later history. Each
     promotion is recorded in etcd before it happens. While the recorded timeline may exist, no host
     of an earlier timeline is promoted.
(F4) A witness whose disk may have gone back in time does not show that the remaining host has no
     further commits. The candidate then yields to any host that is ahead. If the remaining host
     does not report, the promotion passes over that host, which keeps its commits.

The rule relies on four facts. tests/database/search loses commits without any one of them:
* A crashed primary adds nothing to its log before its next promotion (the role's script `server`).
  Of two logs on one timeline, the longer one therefore contains the shorter one.
* Only hosts confirm commits (synchronous_standby_names in the role's defaults).
* An empty host copies only a promoted primary (repair/transfer.py).
* A former primary does not take the lock after a promotion was allowed. keys.py ensures that,
  unless its Patroni acts on an outdated cache.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto


@dataclass(frozen=True, order=True)
class Position:
    """The end of a host's log. A former primary may have more log, but of an earlier timeline."""

    timeline: int
    offset: int


@dataclass(frozen=True, kw_only=True)
class Commit:
    xid: int
    time: str
    """In UTC, as `2027-01-15 07:00:00.123456`."""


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
    may_have_gone_back: bool = False
    """The host has not caught up with a primary since it booted, or since its data was replaced."""
    is_barred: bool = False
    """The host's log may belong to a history that a primary has left behind. It wins nothing."""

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
        behind = (one for one in self.others if one.position <= own.position)
        return sorted(names + [one.name for one in behind if one.is_final])

    @property
    def has_old_record(self) -> bool:
        """Whether etcd has gone back in time. It may have forgotten hosts that were passed over."""
        return self.last is not None and self.last.timeline < self.own.position.timeline

    @property
    def is_doubtful(self) -> bool:
        """Whether a host that is no witness may have acknowledged commits after all (F4)."""
        witnesses = self.witnesses
        reports = (one for one in (self.own, *self.others) if one.name in witnesses)
        has_doubt = self.has_old_record or any(one.may_have_gone_back for one in reports)
        return has_doubt and len(witnesses) < self.hosts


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
    ahead = [one.name for one in survey.others if one.position > own.position and not one.is_barred]
    behind = [one for one in survey.others if one.position <= own.position]
    yields = Verdict(Answer.NO, f"the log of {' and '.join(ahead)} is ahead")
    witnesses, needed = survey.witnesses, survey.hosts - 1
    # A later timeline may have commits that this host lacks (F3).
    if (last := survey.last) and _may_exist(last, survey):
        reason = (
            f"{last.name} may have commits of timeline {last.timeline},"
            " and no host has reported that timeline"
        )
        return yields if ahead else Verdict(Answer.NOT_YET, reason)
    if ahead and survey.is_doubtful:  # That host's further commits may be acknowledged (F4).
        return yields
    if len(witnesses) >= needed:  # One of these hosts has each acknowledged commit (F1).
        return Verdict(Answer.YES, f"it has all the log of {' and '.join(witnesses)}")
    if ahead and 1 + len(behind) < needed:
        return yields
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
    barred: Collection[str] = (),
) -> None:
    """Raise Impasse if the guard will allow none of these hosts, even once all of them report.

    `timelines` has None for a timeline that is not known. The forecast assumes the worst: any
    host's disk may have gone back, and a barred host is ahead on its timeline.
    """
    newest = last.timeline if last else 1
    reports = [
        Report(
            name=name,
            position=Position(timeline or newest, int(name in barred)),
            has_old_data=name in with_old_data,
            may_have_gone_back=True,
            is_barred=name in barred,
        )
        for name, timeline in timelines.items()
    ]
    everyone = {*hosts, *timelines}
    surveys = [
        Survey(own=own, others=[x for x in reports if x is not own], hosts=len(everyone), last=last)
        for own in reports
        if not own.is_barred
    ]
    if any(decide(survey).answer is Answer.YES for survey in surveys):
        return
    most: list[str] = max((one.witnesses for one in surveys), key=len, default=[])
    missing = sorted(everyone.difference(most))
    if last and surveys and all(_may_exist(last, survey) for survey in surveys):
        holders = " or ".join(missing) if last.name in timelines else last.name
        raise Impasse(f"only {holders} can have the commits of timeline {last.timeline}")
    raise Impasse(f"a promotion needs the data of {len(missing) - 1} more of {', '.join(missing)}")


def _may_exist(last: Promotion, survey: Survey) -> bool:
    """Return whether the last promotion may have begun a timeline that the candidate lacks."""
    if last.timeline <= survey.own.position.timeline:
        return False
    final = (one for one in survey.others if one.is_final)
    without = [one for one in (survey.own, *final) if one.position.timeline < last.timeline]
    # That host's own report shows that it was never promoted, unless its disk has gone back.
    is_denied = any(one.name == last.name and not one.may_have_gone_back for one in without)
    return not is_denied and len(without) < survey.hosts
