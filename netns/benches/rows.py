"""Formats the rows of the benchmark table, and compares measurements with their goals."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from dataclasses import dataclass

HEAD = "| measurement | keel | reference | goal |\n|---|---|---|---|"


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """One row of the table."""

    what: str
    keel: str
    beside: str = ""
    goal: str = ""

    def __str__(self) -> str:
        return f"| {self.what} | {self.keel} | {self.beside} | {self.goal} |"


def table(rows: Sequence[Row]) -> str:
    """The rows as a Markdown table."""
    return "\n".join([HEAD, *map(str, rows)])


def listed(values: Sequence[float], digits: int = 2) -> str:
    return ", ".join(f"{value:.{digits}f}" for value in values)


def summary(values: Sequence[float], digits: int) -> str:
    return f"median {statistics.median(values):.{digits}f} ({listed(values, digits)})"


def at_least(ours: Sequence[float], theirs: Sequence[float], goal: float) -> str:
    """The verdict on a lower limit for the ratio of the medians."""
    ratio = statistics.median(ours) / statistics.median(theirs)
    return f"at least {goal:g} x ({ratio:.2f}): {'met' if ratio >= goal else '**not met**'}"


def at_most(values: Sequence[float], limit: float, unit: str) -> str:
    """The verdict on a limit that every run must meet."""
    kept = sum(value <= limit for value in values)
    return f"at most {limit:g}{unit} in every run: {_verdict(kept, len(values))}"


def ratios(ours: Sequence[float], theirs: Sequence[float], limit: float) -> str:
    """The verdict on a limit relative to the reference run of the same round."""
    found = [one / other for one, other in zip(ours, theirs, strict=True)]
    kept = sum(value <= limit for value in found)
    return f"at most {limit:g} x in every round ({listed(found)}): {_verdict(kept, len(found))}"


def median_ratio(ours: Sequence[float], theirs: Sequence[float], limit: float) -> str:
    """The verdict on a limit for the median of the rounds' ratios."""
    median = statistics.median(one / other for one, other in zip(ours, theirs, strict=True))
    verdict = "met" if median <= limit else "**not met**"
    return f"at most {limit:g} x in the median ({median:.2f}): {verdict}"


def _verdict(kept: int, tried: int) -> str:
    if tried and kept == tried:
        return "met"
    return f"**not met** ({kept} of {tried} within the limit)"
