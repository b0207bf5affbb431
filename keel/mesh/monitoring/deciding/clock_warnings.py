"""The warning about a member whose clock differs, and which of the two clocks is wrong. Pure."""

from collections.abc import Iterator
from datetime import timedelta

from keel.mesh.membership.majority import is_majority
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.node import clock_skew
from keel.text.durations import duration
from keel.values.record_types import replace

CLOCK_LIMIT = timedelta(seconds=60)
"""Members reject each other's messages at 300 seconds, so the warning comes well before that."""


def warning_about(mesh: MeshReport, report: MemberReport) -> Iterator[Problem]:
    """The clock that fewer members agree with is blamed."""
    name, offset = report.member.display, report.clock_offset
    if offset is None or abs(offset) < CLOCK_LIMIT:
        return
    found = warn(Code.CLOCK_OFF, subject=name, detail=_describe(offset))
    own, theirs = _agreeing(mesh, timedelta()), _agreeing(mesh, offset)
    if theirs > own:
        text = f"the clock of this node, {mesh.node.name}, is {_describe(-offset)} that of {name}"
        found = replace(found, text=text, remedy=_remedy(mesh.node.name))
    elif own > theirs:
        found = replace(found, remedy=_remedy(name))
    yield found


def is_outvoted(mesh: MeshReport) -> bool:
    """Whether most members that respond reject this node's messages because of its clock."""
    offsets = _offsets(mesh)
    return is_majority(sum(abs(offset) >= clock_skew.LIMIT for offset in offsets), of=len(offsets))


def is_proven_wrong(mesh: MeshReport) -> bool:
    """Whether this node's clock is outvoted by at least two members.

    A single member proves nothing, because either of the two clocks may be wrong.
    """
    return is_outvoted(mesh) and len(_offsets(mesh)) > 1


def _offsets(mesh: MeshReport) -> list[timedelta]:
    return [report.clock_offset for report in mesh.members if report.clock_offset is not None]


def _agreeing(mesh: MeshReport, offset: timedelta) -> int:
    return sum(abs(other - offset) < CLOCK_LIMIT for other in (timedelta(), *_offsets(mesh)))


def _describe(offset: timedelta) -> str:
    direction = "ahead of" if offset > timedelta() else "behind"
    return f"{duration(abs(offset).total_seconds())} {direction}"


def _remedy(name: str) -> str:
    return f"on {name}, {clock_skew.RESTART_NTP}"
