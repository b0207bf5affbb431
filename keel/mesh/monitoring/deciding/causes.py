"""Marks the problems that another problem explains or implies. Pure.

The catalog has each link with the name of its condition, and `CONDITIONS` evaluates the names. The
status, the doctor, the page and the alerts only filter the result of `mark`.

A consequence keeps its own remedy, although a display shows only the remedy of the cause. So a
problem is marked only if that remedy also clears the problem.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence

from keel.mesh.monitoring.deciding import clock_warnings, unreachable
from keel.mesh.monitoring.deciding.disk_warnings import OWN_DISK
from keel.mesh.monitoring.deciding.etcd_warnings import has_lost_data, why_silent
from keel.mesh.monitoring.deciding.service_status import MEMBERS_SILENT
from keel.mesh.monitoring.deciding.situation import Situation
from keel.mesh.monitoring.problems.catalog import NETWORK_ERRORS, entry_of
from keel.mesh.monitoring.problems.codes import SILENT_MEMBER, Code
from keel.mesh.monitoring.problems.links import ANY_CODE, When
from keel.mesh.monitoring.problems.problem import Origin, Problem
from keel.mesh.node import tend_steps
from keel.results import rule_names
from keel.values.record_types import replace


def mark(situations: Sequence[Situation]) -> tuple[Problem, ...]:
    """Return the problems in their order, with `caused_by` and `implied_by`."""
    explained = tuple(replace(seen.warning, caused_by=_root(seen)) for seen in situations)
    return tuple(
        replace(one, implied_by=_implier(replace(seen, warning=one, problems=explained)))
        for one, seen in zip(explained, situations, strict=True)
    )


def _root(seen: Situation) -> str | None:
    """Follow the causes to the first one. Two silent members may each be the other's relay."""
    chain = [seen.warning]
    while cause := next(_causes(replace(seen, warning=chain[-1])), None):
        if cause in chain:
            return cause.code
        chain.append(cause)
    return chain[-1].code if len(chain) > 1 else None


def _causes(seen: Situation) -> Iterator[Problem]:
    for code, when in entry_of(seen.warning.code).explained_by.items():
        yield from _linked(code, when, seen)


def _implier(seen: Situation) -> str | None:
    """Two rules hold for every code, and come before the links of its entry.

    A removed node shows only its removal, and the doctor's findings. The doctor's finding is the
    best description of a code, and then the warning.
    """
    problem = seen.warning
    others = [
        one for one in seen.problems if one.origin is not problem.origin or one.code != problem.code
    ]
    if problem.origin is not Origin.FINDING:
        if any(one.code == Code.NODE_REMOVED for one in others):
            return Code.NODE_REMOVED
        if any(one.code == problem.code and one.origin is not Origin.NOTE for one in others):
            return problem.code
    links = entry_of(problem.code).implied_by.items()
    linked = (one for code, when in links for one in _linked(code, when, seen))
    return next((one.code for one in linked if one in others), None)


def _linked(code: Code | None, when: When, seen: Situation) -> Iterator[Problem]:
    holds = CONDITIONS[when]
    return (one for one in seen.problems if code in (one.code, ANY_CODE) and holds(one, seen))


# --- the conditions


def _silences(cause: Problem, seen: Situation) -> bool:
    explained = replace(seen, warning=cause).concerned()
    rest = [one for one in seen.concerned() if one not in explained]
    return rest != seen.concerned() and all(one in seen.stranded() for one in rest)


def _is_lost_relay(cause: Problem, seen: Situation) -> bool:
    """Whether the cause is about the first silent member that an unreachable member needs."""
    if seen.warning.code in SILENT_MEMBER and seen.new_relay():
        return False  # The member needs a step of its own to find the new relay.
    stranded = (report for report in seen.concerned() if unreachable.why(seen.mesh, report))
    needed = (one for report in stranded for one in unreachable.needed_for(seen.mesh, report))
    return cause.subject == next((one.member.display for one in needed), None)


def _is_dead_namesake(cause: Problem, seen: Situation) -> bool:
    is_down = seen.is_down() and not seen.has_no_network()
    return is_down and cause.subject == seen.concerned()[0].member.display


def _is_awaited(cause: Problem, seen: Situation) -> bool:
    waits = (wait for wait in seen.etcd.waiting if wait.what == seen.warning.subject)
    return any(wait.waiting_for == cause.subject for wait in waits)


def _clock_stops_task(_: Problem, seen: Situation) -> bool:
    renewals = (tend_steps.RENEWAL.name, tend_steps.CLIENT_PORT.name)
    needs_clock = seen.warning.subject in renewals or seen.warning.reason in NETWORK_ERRORS
    return needs_clock and clock_warnings.is_outvoted(seen.mesh)


def _lost_data_costs_quorum(_: Problem, seen: Situation) -> bool:
    is_lost = Code.ETCD_NO_QUORUM in seen.codes
    return is_lost and not _missing_voters(seen) and has_lost_data(seen.etcd)


def _silence_costs_quorum(_: Problem, seen: Situation) -> bool:
    return _are_too_many_voters_silent(seen) and not seen.cut_off()


def _is_first_missing_voter(cause: Problem, seen: Situation) -> bool:
    if not _are_too_many_voters_silent(seen):
        return False
    missing = _missing_voters(seen)
    return cause == next((one for one in seen.problems if (one.code, one.subject) in missing), None)


def _are_too_many_voters_silent(seen: Situation) -> bool:
    """Whether the quorum is lost, and silence is the reason for every voter that is missing."""
    if Code.ETCD_NO_QUORUM not in seen.codes or seen.do_voters_respond():
        return False
    return all(code in SILENT_MEMBER for code, _ in _missing_voters(seen))


def _missing_voters(seen: Situation) -> list[tuple[Code, str]]:
    """Return the code and subject of the warning about each voter that has reported no role."""
    mesh, etcd = seen.mesh, seen.etcd
    return [why_silent(one, mesh, etcd) for one in etcd.silent_voters if not etcd.role_of(one)]


CONDITIONS: Mapping[When, Callable[[Problem, Situation], bool]] = {
    When.ALWAYS: lambda *_: True,
    When.CAUSE_IS_FINDING: lambda cause, _: cause.origin is Origin.FINDING,
    When.CAUSE_IS_WARNING_BUT_NO_WAIT: lambda cause, _: (
        cause.origin is Origin.WARNING and cause.code != Code.ETCD_WAITS
    ),
    When.CAUSE_IS_ABOUT_THIS_NODE: lambda cause, seen: cause.subject == seen.node.name,
    When.NO_DEAD_RELAY_EXPLAINS_CAUSE: lambda cause, _: cause.caused_by != Code.MEMBER_DOWN,
    When.PROBLEM_IS_NOTE: lambda _, seen: seen.warning.origin is Origin.NOTE,
    When.DISK_IS_OWN: lambda _, seen: seen.warning.reason == OWN_DISK,
    When.ERROR_IS_FROM_NETWORK: lambda _, seen: seen.warning.reason in NETWORK_ERRORS,
    When.ERROR_IS_FROM_NETWORK_AND_ALL_ARE_DOWN: lambda _, seen: (
        seen.warning.reason in NETWORK_ERRORS and seen.mesh.cut_off
    ),
    When.CAUSE_SILENCES_THESE_MEMBERS: _silences,
    When.MEMBER_IS_LOST_RELAY: _is_lost_relay,
    When.MEMBER_IS_DEAD_NAMESAKE: _is_dead_namesake,
    When.MEMBER_IS_AWAITED: _is_awaited,
    When.INSTANCES_ARE_ON_SILENT_MEMBERS: lambda _, seen: seen.warning.reason == MEMBERS_SILENT,
    When.OWN_CLOCK_IS_OUTVOTED: lambda _, seen: clock_warnings.is_proven_wrong(seen.mesh),
    When.OWN_CLOCK_STOPS_TASK: _clock_stops_task,
    When.SUCCESSOR_IS_UNVERIFIED: lambda _, seen: seen.was_signer(),
    When.LOST_DATA_COSTS_QUORUM: _lost_data_costs_quorum,
    When.START_AWAITS_MEMBER: lambda _, seen: seen.warning.reason == rule_names.START_ALONE,
    When.SILENCE_COSTS_QUORUM: _silence_costs_quorum,
    When.MEMBER_IS_FIRST_MISSING_VOTER: _is_first_missing_voter,
}
"""Each function takes the possible cause, and the situation of the problem."""
