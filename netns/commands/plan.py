"""`netns/plan` prints what CI runs: the shard of this commit, or the jobs for an event."""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Sequence

from netns import suites

EVENTS = ("push", "tag", "night")
BESIDE_SHARDS = (
    "scenarios-fixed",
    "scenarios-kernel",
    "image-test sequences",
    "lab-test lint-ansible other-checks",
)
"""With `check` and the shards, these jobs cover `make check-all`, except for `lint-workflows`."""
SEEDS_A_NIGHT = 100


def jobs(event: str, listed: suites.Suites, day: int) -> list[str]:
    """Return the arguments of `.ci/job` for each job. Each `day` has seeds of its own."""
    chosen = ["check"]
    if event != "push":
        chosen += [f"scenarios-shard KEEL_SHARD={shard}" for shard in suites.shards(listed)]
        chosen += BESIDE_SHARDS
    if event == "night":
        first = day * SEEDS_A_NIGHT
        chosen.append(f"simulate SEEDS={first}-{first + SEEDS_A_NIGHT - 1}")
    return chosen


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="netns/plan",
        description="Print the shard of this commit, or the jobs for an event as a JSON list.",
        epilog="KEEL_SHARD overrides the commit's shard.",
    )
    parser.add_argument("what", choices=("shard", *EVENTS))
    what = parser.parse_args(argv).what
    listed = suites.read()
    if what == "shard":
        answer = str(suites.selected_shard(listed))
    else:
        answer = json.dumps(jobs(what, listed, int(time.time()) // suites.DAY_SECONDS))
    sys.stdout.write(f"{answer}\n")
    return 0
