"""The rules for advice. A hint fails the run in three cases:

- It would remove a living member, and has no condition about that member.
- Its first command is refused in the state in which the hint was given, and the hint of that
  refusal does not work either. One refusal on the way is a detour, which is only counted.
- It leads in a circle: from refusal to refusal, back to a command that is refused again.
"""

import re
import shlex
from dataclasses import dataclass, field
from itertools import takewhile

from keel.results.errors import Exit
from keel.results.remedy import Case, Place
from tests.simulation import hints
from tests.simulation.fault import Fault

FURTHER_STEPS = "the steps"
"""A hint has these words if its command will only print the way, as without a recovery key."""
REDIRECTIONS = ("reset-not-newest", "reset-no-data", "reset-begun")
"""Only a reset reads the members' logs, so no earlier hint can know which log is the newest."""


@dataclass(frozen=True)
class Attempt:
    """Two attempts are equal if no command has succeeded between them."""

    machine: str
    line: str
    successes: int
    """The number of commands that had succeeded before."""
    rule: str = field(default="", compare=False)
    """The rule by which the command was refused."""
    is_detour: bool = field(default=False, compare=False)


def check_removals(site, source, document, chosen=()):
    """Judge a warning or a command's result. The operator has named the machines in `chosen`."""
    for advice in hints.in_data(document):
        for machine in _removed_by(site, source, advice):
            is_judged = machine in chosen or _has_condition(site, source, advice, machine)
            if machine in site.living_members() and not is_judged:
                detail = f"{source} advises `{advice.line}`, but {machine} is alive"
                raise Fault("a hint would remove a living member", detail)


def _removed_by(site, source, advice):
    if advice.line.startswith("mesh leave"):
        return [
            source if p == Place.HERE else site.machine_called(p, on=source) for p in advice.places
        ]
    if advice.line.startswith(("mesh replace", "mesh remove")):
        return site.machines_in(advice.line, on=source)
    return []


def _has_condition(site, source, advice, machine):
    """A former signer is told to join again, on a condition about the new signer."""
    return any(
        machine in site.machines_in(shlex.join(condition.members), on=source)
        or (machine == source and condition.kind is Case.SIGNER)
        for condition in advice.only_if
    )


def is_detour(advice, machine, result, refused):
    """Judge the first command of a hint. `refused` has the attempts whose hints have led here."""
    if result.status not in (Exit.USAGE, Exit.REFUSED):
        return False
    is_announced = FURTHER_STEPS in advice.why or result.rule in REDIRECTIONS
    if is_announced or _has_passed_a_check(advice, result, refused):
        return False
    if result.status == Exit.USAGE or any(attempt.is_detour for attempt in refused):
        raise refused_hint(advice, machine, result)
    return True


def refused_hint(advice, machine, result):
    detail = f"{machine}# keel {advice.line}\n{result.document.get('summary')}"
    return Fault(f"a hint is refused: {result.rule}", detail)


def _has_passed_a_check(advice, result, refused):
    """A command stops at its first obstacle. Once corrected, it may find another one."""
    is_corrected = refused and _name(refused[-1].line) == _name(advice.line)
    return is_corrected and result.rule not in (attempt.rule for attempt in refused)


def _name(line):
    return list(takewhile(re.compile("[a-z][a-z-]+").fullmatch, line.split()))


def check_circle(refused, attempt, result):
    """`refused` has the attempts whose hints have led here. The last may say to try again later."""
    if attempt in refused[:-1] and result.status == Exit.REFUSED:
        lines = (f"{one.machine}# keel {one.line}" for one in (*refused, attempt))
        raise Fault("hints lead in a circle", "\n".join(lines))
