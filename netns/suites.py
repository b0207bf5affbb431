"""Which scenarios run together. `scenarios/required.txt` has a section for each suite."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable, Mapping
from configparser import ConfigParser
from pathlib import Path

from netns.images.sources import CHECKOUT, GIT

REQUIRED = Path(__file__).parent / "scenarios" / "required.txt"
DAY_SECONDS = 86400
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


def selected_shard(suites: Suites, checkout: Path = CHECKOUT) -> int:
    """Return the shard that KEEL_SHARD names, or else that of the commit's day.

    A hash of the commit would need about three times as many runs to reach every shard. It would
    also give the correction of a failed shard another shard.
    """
    count = len(shards(suites))
    named = os.environ.get("KEEL_SHARD")
    if not named:
        return _commit_time(checkout) // DAY_SECONDS % count + 1
    if named not in map(str, shards(suites)):
        raise SystemExit(f"lab: error: KEEL_SHARD is {named}, but the shards are 1 to {count}")
    return int(named)


def _commit_time(checkout: Path) -> int:
    """Sources that are no clone count as the first day."""
    if not (checkout / ".git").exists():
        return 0
    argv = [*GIT, "log", "--max-count=1", "--no-show-signature", "--format=%ct"]
    done = subprocess.run(argv, cwd=checkout, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit("lab: error: git cannot read the commit\nlab: hint: set KEEL_SHARD=1")
    return int(done.stdout)


def third_of(shard: int) -> int:
    """Return which third of the slower tests on fakes runs with this shard."""
    return (shard - 1) % 3 + 1


def longest_first(suites: Suites, chosen: Iterable[str]) -> list[str]:
    """Return the scenarios of these suites, so that a run ends with the short ones."""
    seconds = {name: took for suite in chosen for name, took in suites[suite].items()}
    return sorted(seconds, key=lambda name: -seconds[name])
