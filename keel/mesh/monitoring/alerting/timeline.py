"""Merges what the members have seen into one line for each event, for `keel mesh log`. Pure.

Each side of a broken link sees the other side go silent. The line describes the outage from the
side that the rest of the mesh was on, and says only what the members' reports show.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime

from msgspec import Struct

from keel.mesh.membership.members import join_names
from keel.mesh.membership.records import check_length
from keel.mesh.monitoring.alerting.alert_records import (
    MAX_HISTORY,
    NOT_RUNNING,
    SHORTEST_DOWNTIME,
    Election,
    Episode,
)
from keel.mesh.monitoring.alerting.alert_state import COMES_AND_GOES
from keel.mesh.monitoring.deciding.site_outage import SEPARATOR
from keel.mesh.monitoring.problems.codes import SILENT_SITE, Code
from keel.mesh.monitoring.problems.problem import TOGETHER

FORMED = "cluster-formed"  # The code of an episode that is an event, and no problem.
SILENCE = (*SILENT_SITE, Code.MEMBER_DOWN, Code.ETCD_NO_QUORUM)
_EFFECTS: Mapping[str, str] = dict.fromkeys((Code.ETCD_FULL, Code.ETCD_CORRUPT), "rejected writes")


class History(Struct, frozen=True, kw_only=True):
    """What one member has seen. This is a message, so it gains no field."""

    episodes: tuple[Episode, ...] = ()
    elections: tuple[Election, ...] = ()

    def __post_init__(self) -> None:
        check_length(self.episodes, 2 * MAX_HISTORY, "episodes")
        check_length(self.elections, MAX_HISTORY, "elections")


class Line(Struct, frozen=True, kw_only=True):
    """An entry of `timeline` in the JSON document."""

    begin: datetime
    end: datetime | None  # None while the event lasts, and `begin` for an event without a duration.
    text: str


class Downtime(Struct, frozen=True, kw_only=True):
    """A time at which all of these members were off."""

    names: frozenset[str]
    begin: datetime
    end: datetime


class _Seen(Struct, frozen=True):
    by: str
    episode: Episode


def lines(histories: Mapping[str, History]) -> Iterator[Line]:
    """`histories` has an entry for each member that has responded."""
    seen = [_Seen(name, one) for name, history in histories.items() for one in history.episodes]
    seen = [one for one in seen if one.episode.code != Code.ALL_SILENT]  # It only repeats the rest.
    yield from _formations(one.episode for one in seen if one.episode.code == FORMED)
    seen = [one for one in seen if one.episode.code not in (NOT_RUNNING, FORMED)]
    yield from _unseen_outages(histories, seen)
    outages = _grouped((one for one in seen if one.episode.code in SILENCE), _is_same_outage)
    yield from _outage_lines(outages, histories)
    for event in _grouped(
        (one for one in seen if one.episode.code not in SILENCE), _is_same_problem
    ):
        yield _line(event, _problem_text(event))
    yield from _elections(one for history in histories.values() for one in history.elections)


def _outage_lines(
    outages: Sequence[Sequence[_Seen]], histories: Mapping[str, History]
) -> Iterator[Line]:
    judged = []
    for event in outages:
        side = _missing_side(event, histories.keys())
        if _is_one_sided(event, side, histories):
            yield _line(event, _lack_of_contact(event, side))
            continue
        text = _outage_text(event, side)
        if cut_off := _also_cut_off(event, side):
            text += f", and {_outage_text(event, cut_off)}"
        judged.append((event, side | cut_off, text))
    stops = [one for event, missing, _ in judged for one in _stops(event, missing)]
    for event, missing, text in judged:
        yield _line(event, text + (_effect(event, missing, stops) if missing else ""))


def _is_one_sided(
    event: Sequence[_Seen], missing: frozenset[str], histories: Mapping[str, History]
) -> bool:
    """Whether the witnesses may have been cut off themselves, too briefly for others to notice."""
    witnesses = {one.by for one in event}
    if not missing or missing & witnesses or len(witnesses) >= max(2, len(missing)):
        return False
    begin, end = event[0].episode.since, _end(event)
    off = (one for one in downtimes(histories) if begin < one.end and (not end or one.begin < end))
    return not missing <= frozenset().union(*(one.names for one in off))


def _lack_of_contact(event: Sequence[_Seen], missing: frozenset[str]) -> str:
    witnesses = {one.by for one in event}
    present = "has" if len(witnesses) == 1 else "have"
    verb = present if _end(event) is None else "had"
    text = f"{join_names(witnesses)} {verb} no contact with {join_names(missing)}"
    if stops := _stops(event, missing):
        verb = "has" if _end(stops) is None else "had"
        return f"{text}; etcd {verb} no leader on {join_names({one.by for one in stops})}"
    return text + _effect(event, missing, ())


def downtimes(histories: Mapping[str, History]) -> list[Downtime]:
    """Merge the members' own downtimes into the times that they have in common."""
    own = [
        Downtime(names=frozenset([name]), begin=one.since, end=one.until)
        for name, history in histories.items()
        for one in history.episodes
        if one.code == NOT_RUNNING and one.until
    ]
    common = []
    for latest in own:  # A common time begins when the last of its members goes off.
        off = [
            one
            for one in own
            if one.begin <= latest.begin and one.end - latest.begin >= SHORTEST_DOWNTIME
        ]
        if off:
            names = frozenset().union(*(one.names for one in off))
            end = min(one.end for one in off)
            common.append(Downtime(names=names, begin=latest.begin, end=end))
    return [
        one
        for one in dict.fromkeys(common)
        if not any(one.names < other.names and _meet(one, other) for other in common)
    ]


def _meet(one: Downtime, other: Downtime) -> bool:
    return one.begin < other.end and other.begin < one.end


def _unseen_outages(histories: Mapping[str, History], seen: Sequence[_Seen]) -> Iterator[Line]:
    """A member that was running has reported the outage, and knows its effect on etcd."""
    silences = [one for one in seen if one.episode.code in SILENCE]
    for off in downtimes(histories):
        is_seen = any(
            one.by not in off.names
            and one.episode.since < off.end
            and (one.episode.until is None or off.begin < one.episode.until)
            for one in silences
        )
        if not is_seen and (len(off.names) > 1 or len(histories) == 1):
            state = "were down at the same time" if len(off.names) > 1 else "was down"
            yield Line(begin=off.begin, end=off.end, text=f"{join_names(off.names)} {state}")


def _grouped(
    seen: Iterable[_Seen], belongs: Callable[[_Seen, Sequence[_Seen]], bool]
) -> list[list[_Seen]]:
    events: list[list[_Seen]] = []
    for one in sorted(seen, key=lambda one: (one.episode.since, one.by)):
        event = next((event for event in reversed(events) if belongs(one, event)), None)
        if event is None:
            events.append([one])
        else:
            event.append(one)
    return events


def _overlaps(one: _Seen, event: Sequence[_Seen]) -> bool:
    """A member that reports the same problem twice has seen two events."""
    key = one.by, one.episode.code, one.episode.subject
    if any((other.by, other.episode.code, other.episode.subject) == key for other in event):
        return False
    end = _end(event)
    return end is None or one.episode.since <= end


def _is_same_outage(one: _Seen, event: Sequence[_Seen]) -> bool:
    return one.episode.since - event[0].episode.since <= TOGETHER and _overlaps(one, event)


def _is_same_problem(one: _Seen, event: Sequence[_Seen]) -> bool:
    first = event[0].episode
    is_same = (one.episode.code, one.episode.subject) == (first.code, first.subject)
    return is_same and _overlaps(one, event)


def _end(event: Sequence[_Seen]) -> datetime | None:
    ends = [one.episode.until for one in event]
    return max(filter(None, ends)) if all(ends) else None


def _line(event: Sequence[_Seen], text: str) -> Line:
    return Line(begin=event[0].episode.since, end=_end(event), text=" ".join(text.split()))


def _problem_text(event: Sequence[_Seen]) -> str:
    """The first sentence has the fact. The status shows the rest while the problem lasts."""
    episode = event[-1].episode
    fact = episode.text.partition(". ")[0]
    repeats = ", on and off" if episode.text.endswith(COMES_AND_GOES) else ""
    effect = f"; etcd {_EFFECTS[episode.code]}" if episode.code in _EFFECTS else ""
    names = join_names({one.by for one in event})
    return f"alert on {names}{repeats}: {fact} ({episode.code}){effect}"


def _subjects(event: Sequence[_Seen], *codes: Code) -> dict[str, frozenset[str]]:
    """Return the members that each member names in its episodes with these codes."""
    named: dict[str, frozenset[str]] = {}
    for one in event:
        if one.episode.code in codes:
            names = one.episode.subject.split(SEPARATOR)
            named[one.by] = named.get(one.by, frozenset()).union(names)
    return named


def _outage_text(event: Sequence[_Seen], missing: frozenset[str]) -> str:
    is_over = _end(event) is not None
    has = "had" if is_over else "has"
    witnesses = {one.by for one in event}
    if not missing:
        return f"etcd {has} no leader on {join_names(witnesses)}"
    names = join_names(missing)
    is_site = len(missing) > 1 and missing in _subjects(event, *SILENT_SITE).values()
    is_plural = len(missing) > 1 and not is_site
    who = f"the site of {names}" if is_site else names
    verb = ("were" if is_plural else "was") if is_over else ("are" if is_plural else "is")
    if missing & witnesses:
        silent = _subjects(event, Code.MEMBER_DOWN)
        others = {name for by in missing for name in silent.get(by, ())} - missing
        return f"{who} {verb} running, but cut off from {join_names(others) or 'the other members'}"
    return f"{who} {verb} {'offline' if is_site else 'down'}"


def _missing_side(event: Sequence[_Seen], responding: Collection[str]) -> frozenset[str]:
    silent = list(_subjects(event, Code.MEMBER_DOWN).values())
    for_all = frozenset.intersection(*silent) if silent else frozenset()
    offline = frozenset().union(*_subjects(event, Code.SITE_OFFLINE).values())
    if offline:
        return offline | for_all
    # A member that was cut off would have noticed, so one that reports nothing was not running.
    cut_off = frozenset().union(*_subjects(event, Code.SITE_CUT_OFF).values())
    if stopped := for_all.intersection(responding):
        return stopped
    witnesses = {one.by for one in event}
    if cut_off and all(witnesses.isdisjoint(side) for side in silent):  # Only that side reports.
        return cut_off
    # The smaller side has gone missing. Of two equal sides, that is the side without a quorum.
    leaderless = _subjects(event, Code.ETCD_NO_QUORUM).keys()
    return min(
        silent,
        key=lambda side: (len(side), side.isdisjoint(leaderless), sorted(side)),
        default=frozenset(),
    )


def _also_cut_off(event: Sequence[_Seen], stopped: frozenset[str]) -> frozenset[str]:
    """Return the members that were running without a link, while other members were down.

    They are a minority that all other witnesses have missed. Two members that only lose each other
    do not count, because their relay may be the member that was down.
    """
    witnesses = {one.by for one in event}
    silent = {by: side - stopped for by, side in _subjects(event, Code.MEMBER_DOWN).items()}
    if not stopped or not stopped.isdisjoint(witnesses):
        return frozenset()
    sides = (
        side
        for side in silent.values()
        if 0 < len(side) < len(witnesses - side)
        and all(map(silent.get, side))
        and all(side <= silent.get(other, frozenset()) for other in witnesses - side)
    )
    return min(sides, key=lambda side: (len(side), sorted(side)), default=frozenset())


def _stops(event: Sequence[_Seen], missing: frozenset[str]) -> list[_Seen]:
    """Return the lost quorums outside the outage. The missing side has none anyway."""
    return [
        one for one in event if one.episode.code == Code.ETCD_NO_QUORUM and one.by not in missing
    ]


def _effect(event: Sequence[_Seen], missing: frozenset[str], all_stops: Sequence[_Seen]) -> str:
    if stops := _stops(event, missing):
        if (end := _end(stops)) is None:
            return "; etcd has no quorum"
        minutes = (end - stops[0].episode.since).total_seconds() / 60
        return f"; etcd had no quorum for about {max(minutes, 1):.0f} min"
    if not any(one.episode.etcd_served for one in event if one.by not in missing):
        return ""
    begin, end = event[0].episode.since, _end(event)
    later = (one.episode.since for one in all_stops if one.episode.since > begin)
    if any(end is None or since < end for since in later):
        return "; etcd kept serving until the next failure"
    return "; etcd keeps serving" if end is None else "; etcd kept serving"


def _formations(reports: Iterable[Episode]) -> Iterator[Line]:
    """A former signer may report the same formation as its successor."""
    for one in {report.subject: report for report in reports}.values():
        yield Line(begin=one.since, end=one.since, text=" ".join(one.text.split()))


def _elections(reports: Iterable[Election]) -> Iterator[Line]:
    """A member that was away notices an election late, so the first report has the best time."""
    first: dict[tuple[int, int], Election] = {}
    for election in sorted(reports, key=lambda election: election.time):
        first.setdefault((election.cluster_id, election.term), election)
    for election in first.values():
        text = f"etcd elected {' '.join(election.leader.split())} as its leader"
        yield Line(begin=election.time, end=election.time, text=text)
