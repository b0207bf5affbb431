"""Separates the findings into problems and advice. Pure."""

from collections.abc import Iterable

from msgspec import Struct

from keel.mesh.doctor.findings import Check, in_order
from keel.mesh.monitoring.problems.problem import Problem, Topic


class Summary(Struct, frozen=True, kw_only=True):
    findings: list[tuple[Topic, Problem]]  # Problems and advice, the causes first.
    problems: list[Problem]
    advice: list[Problem]  # Includes the advice of the status that no check has found.


def summarize(checks: Iterable[Check], status_advice: Iterable[Problem]) -> Summary:
    findings = in_order(checks)
    advice = [one for _, one in findings if one.is_advice and one.implied_by is None]
    return Summary(
        findings=findings,
        problems=[one for _, one in findings if not one.is_advice],
        advice=[*advice, *status_advice],
    )
