"""Marks the problems that another problem explains or implies. Pure.

The catalog lists the candidates, and this module adds the conditions that depend on the facts. The
status, the doctor, the page and the alerts only filter the result of `mark`.

A consequence keeps its own remedy, although a display shows only the remedy of the cause. So a
problem is marked only if that remedy also clears the problem.
"""

from collections.abc import Iterator, Sequence

from keel.mesh.monitoring.deciding import unreachable
from keel.mesh.monitoring.deciding.disk_warnings import OWN_DISK
from keel.mesh.monitoring.deciding.etcd_warnings import has_lost_data, why_silent
from keel.mesh.monitoring.deciding.situation import Situation
from keel.mesh.monitoring.problems.catalog import NETWORK_ERRORS, entry_of
from keel.mesh.monitoring.problems.codes import SILENT_MEMBER, Code
from keel.mesh.monitoring.problems.problem import Origin, Problem
from keel.record_types import replace


def mark(situations: Sequence[Situation]) -> tuple[Problem, ...]:
    """Return the problems in their order, with `caused_by` and `implied_by`."""
    explained = [replace(seen.warning, caused_by=_root(seen)) for seen in situations]
    return tuple(replace(one, implied_by=_implier(one, explained)) for one in explained)


def _root(seen: Situation) -> str | None:
    """Follow the causes to the first one. Two silent members may each be the other's relay."""
    chain = [seen.warning]
    while cause := next(_causes(replace(seen, warning=chain[-1])), None):
        if cause in chain:
            return cause.code
        chain.append(cause)
    return chain[-1].code if len(chain) > 1 else None


def _causes(seen: Situation) -> Iterator[Problem]:
    for code in entry_of(seen.warning.code).explained_by:
        yield from (one for one in seen.problems if one.code == code and _explains(one, seen))


def _explains(cause: Problem, seen: Situation) -> bool:
    match cause.code, seen.warning.code:
        case Code.SIGNER_MOVED, _:  # Such a node does not know the current root.
            return seen.was_signer()
        case Code.WIREGUARD_KEY_TWICE, _:
            return cause.subject == seen.node.name
        case Code.DISK_SPACE, _:
            return cause.origin is Origin.FINDING
        case _, Code.ETCD_FAILED:
            is_cut_off = cause.code == Code.SITE_CUT_OFF or seen.mesh.cut_off
            return is_cut_off and seen.warning.reason in NETWORK_ERRORS
        case Code.SITE_CUT_OFF | Code.SITE_OFFLINE | Code.HOST_NAME_UNRESOLVED, _:
            return _silences(cause, seen)
        case _, Code.ETCD_WAITS:
            waits = (wait for wait in seen.etcd.waiting if wait.what == seen.warning.subject)
            return any(wait.waiting_for == cause.subject for wait in waits)
        case _, Code.NAME_TWICE:
            is_down = seen.is_down() and not seen.has_no_network()
            return is_down and cause.subject == seen.concerned()[0].member.display
        case _, Code.ETCD_NO_QUORUM | Code.ETCD_STARTING if cause.origin is Origin.WARNING:
            return Code.ETCD_NO_QUORUM in seen.codes and _costs_quorum(cause, seen)
        case Code.MEMBER_DOWN | Code.MEMBER_SUSPECT, _:
            return cause.subject == _lost_relay(seen)
        case _:
            return True


def _silences(cause: Problem, seen: Situation) -> bool:
    """Whether the cause explains the concerned members, except those that need a relay."""
    explained = replace(seen, warning=cause).concerned()
    rest = [one for one in seen.concerned() if one not in explained]
    return rest != seen.concerned() and all(one in seen.stranded() for one in rest)


def _costs_quorum(cause: Problem, seen: Situation) -> bool:
    mesh, etcd = seen.mesh, seen.etcd
    missing = [why_silent(v, mesh, etcd) for v in etcd.silent_voters if not etcd.role_of(v)]
    if cause.code == Code.ETCD_DOWN:
        return not missing and has_lost_data(etcd)
    if etcd.voters - len(missing) >= etcd.quorum or any(c not in SILENT_MEMBER for c, _ in missing):
        return False
    if cause.code == Code.ALL_SILENT:
        return not seen.cut_off()
    return cause == next((one for one in seen.problems if (one.code, one.subject) in missing), None)


def _lost_relay(seen: Situation) -> str | None:
    """Return the name of the silent member that an unreachable member needs."""
    if seen.warning.code in SILENT_MEMBER and seen.new_relay():
        return None  # The member needs a step of its own to find the new relay.
    stranded = (report for report in seen.cut_off() if report in seen.concerned())
    needed = (one for report in stranded for one in unreachable.needed_for(seen.mesh, report))
    return next((one.member.display for one in needed), None)


def _implier(problem: Problem, problems: Sequence[Problem]) -> str | None:
    """The doctor's finding is the best description of a code, and then the warning."""
    others = [
        one for one in problems if one.origin is not problem.origin or one.code != problem.code
    ]
    if problem.origin is not Origin.FINDING:
        if any(one.code == Code.NODE_REMOVED for one in others):
            return Code.NODE_REMOVED
        if any(one.code == problem.code and one.origin is not Origin.NOTE for one in others):
            return problem.code
    if problem.code == Code.ETCD_NOT_SERVING:  # Only the cluster's members warn about its voters.
        warnings = (one.code for one in others if one.origin is Origin.WARNING)
        return next((code for code in warnings if code != Code.ETCD_WAITS), None)
    for code in entry_of(problem.code).implied_by:
        if any(one.code == code and _implies(one, problem) for one in others):
            return code
    return None


def _implies(other: Problem, problem: Problem) -> bool:
    match other.code:
        case Code.ALL_SILENT:  # If a dead relay is the cause, its warning has the next step.
            return other.caused_by != Code.MEMBER_DOWN
        case Code.ETCD_VOTERS_APART:  # The doctor's finding concerns this node's own paths.
            return problem.origin is Origin.NOTE
        case Code.DISK_SPACE:
            return problem.reason == OWN_DISK
        case Code.SIGNER_UNEXPORTED:
            return problem.is_advice
        case _:
            return True
