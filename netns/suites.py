"""Which scenarios run together. `scenarios/required.txt` has a section for each suite."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from configparser import ConfigParser
from pathlib import Path

REQUIRED = Path(__file__).parent / "scenarios" / "required.txt"
SELECTED = Path(__file__).parents[1] / ".ci" / "shard"
QUICK, FIXED, OUTSIDE = "quick", "fixed", "outside"

Suites = Mapping[str, Mapping[str, int]]
"""For each suite, the seconds of each scenario, or 0 if none are recorded."""


def read(path: Path = REQUIRED) -> Suites:
    parser = ConfigParser(delimiters=" ", allow_no_value=True, inline_comment_prefixes="#")
    parser.read_string(path.read_text(), path.name)
    return {
        suite: {name: int(seconds or 0) for name, seconds in parser.items(suite)}
        for suite in parser.sections()
    }


def shards(suites: Suites) -> dict[int, str]:
    """Return the suite of each shard's number."""
    return {int(suite.split()[1]): suite for suite in suites if suite.startswith("shard ")}


def selected_shard() -> int:
    return int(SELECTED.read_text())


def third_of(shard: int) -> int:
    """Return which third of the slower tests on fakes runs with this shard."""
    return (shard - 1) % 3 + 1


def longest_first(suites: Suites, chosen: Iterable[str]) -> list[str]:
    """Return the scenarios of these suites, so that a run ends with the short ones."""
    seconds = {name: took for suite in chosen for name, took in suites[suite].items()}
    return sorted(seconds, key=lambda name: -seconds[name])
