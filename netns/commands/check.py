"""`netns/check` selects scenarios, runs them, and prints a table of the results.

Invariants:
* (C1) Every name in required.txt must be a scenario that passes, and every scenario must be in
  required.txt. Each scenario is in exactly one suite, so the suites together run all.
* With KEEL_LEAVE_NOTHING_OUT set, as in CI, a scenario that was left out has failed.
* The reasons of the failures follow the table, because often only the end of a log is kept.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import platform
import sys
import time
from collections.abc import Iterable, Mapping, Sequence

from netns import suites
from netns.machines import probe
from netns.runner import (
    AT_ONCE,
    DEFAULT_SEED,
    HEAVY_PLACES,
    LEFT_OUT,
    Result,
    build_images,
    run_selected,
    scenarios_at_once,
    split_by_history,
)
from netns.scenario import discover
from netns.uml import limits

TARGETS = {
    "quick": "check",
    "fixed": "scenarios-fixed",
    "rest": "check-rest",
    "long": "scenarios-long",
}
LINK_TEST = "lab_itself"
HEADERS = ("SCENARIO", "SECONDS", "CPU", "RESULT", "LINK", "WIREGUARD", "SEED")


def mismatches(found: set[str], required: set[str]) -> list[Result]:
    """Return a failed result for each name that is missing or not required (C1)."""
    return [
        Result(name=name, seconds=0, verdict="missing" if name in required else "not-required")
        for name in sorted(found ^ required)
    ]


def exit_status(results: Iterable[Result], environment: Mapping[str, str]) -> int:
    good = {"passed"} if environment.get("KEEL_LEAVE_NOTHING_OUT") else {"passed", LEFT_OUT}
    return 0 if all(result.verdict in good for result in results) else 1


def table(results: Sequence[Result]) -> str:
    """Format the results as a table, followed by the totals and the reason for each failure."""
    rows = [HEADERS]
    for result in results:
        rows.append(
            (
                result.name,
                f"{result.seconds:.0f}",
                f"{result.cpu:.0f}",
                result.verdict,
                result.link,
                result.wireguard,
                result.seed,
            )
        )
    lines = aligned(rows)
    passed = sum(result.verdict == "passed" for result in results)
    left_out = sum(result.verdict == LEFT_OUT for result in results)
    count = f"{passed} passed, {len(results) - passed - left_out} failed"
    lines.append(f"{count}, {left_out} left out" if left_out else count)
    lines += [f"{one.name}: {one.why}" for one in results if one.why]
    return "\n".join(lines) + "\n"


def how_to_repeat(results: Iterable[Result], asked: argparse.Namespace) -> str:
    """Return a line with the command that runs the failed scenarios again, or "" without any."""
    failed = [one.name for one in results if one.verdict in ("failed", "crashed", "void")]
    if not failed:
        return ""
    options = ["--kernel"] if asked.kernel else []
    options += [f"--seed {asked.seed}"] if asked.seed != DEFAULT_SEED else []
    return f"To repeat the failed scenarios, run: netns/check {' '.join([*options, *failed])}\n"


def aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return one line for each row, in columns."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]


def arguments(
    argv: Sequence[str] | None, known: Sequence[str], listed: suites.Suites
) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="netns/check",
        description="Run the lab's scenarios, and print a table of the results. Requires root."
        " The default is all scenarios of `make check-all`.",
        epilog="KEEL_SCENARIOS_AT_ONCE sets how many scenarios run in parallel"
        f" (default: {AT_ONCE}). A scenario with Ansible or PostgreSQL counts as {HEAVY_PLACES}.",
    )
    parser.add_argument("names", metavar="NAME", nargs="*", help="run only these scenarios")
    one_part = parser.add_mutually_exclusive_group()
    for part, target in TARGETS.items():
        text = f"run only the scenarios of `make {target}`"
        one_part.add_argument(f"--{part}", action="store_true", help=text)
    one_part.add_argument(
        "--shard", type=int, choices=list(suites.shards(listed)), help="run only this shard"
    )
    parser.add_argument(
        "--kernel",
        action="store_true",
        help="use the kernel's WireGuard and netem, in a User-Mode Linux guest if this machine"
        f" lacks them (default scenarios: those of `make check`, and {LINK_TEST})",
    )
    parser.add_argument(
        "--seed",
        type=int,
        default=DEFAULT_SEED,
        metavar="N",
        help="seed the links' jitter and loss, and the choices of the scenario long_life"
        f" (default: {DEFAULT_SEED})",
    )
    parser.add_argument(
        "--images", action="store_true", help="build the scenarios' images, and run nothing"
    )
    asked = parser.parse_args(argv)
    if unknown := sorted(set(asked.names) - set(known)):
        parser.error(f"unknown scenario: {', '.join(unknown)} (choose from {', '.join(known)})")
    return asked


def selection(asked: argparse.Namespace, listed: suites.Suites, shard: int) -> list[str]:
    """Return the scenarios to run, in the order of their start. `shard` is the one that CI runs."""
    if asked.names:
        return list(dict.fromkeys(asked.names))
    shards = suites.shards(listed)
    rest = [suites.FIXED, shards[shard]]
    chosen = [suites.QUICK, *rest]
    if asked.quick:
        chosen = [suites.QUICK]
    elif asked.fixed:
        chosen = [suites.FIXED]
    elif asked.rest:
        chosen = rest
    elif asked.long:
        chosen = [suite for suite in listed if suite not in chosen]
    elif asked.shard:
        chosen = [shards[asked.shard]]
    elif asked.kernel:
        return [*suites.longest_first(listed, [suites.QUICK]), LINK_TEST]
    return suites.longest_first(listed, chosen)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the scenarios that the arguments select. Return 0 if none failed."""
    listed = suites.read()
    scenarios = {one.name: one for one in discover()}
    asked = arguments(argv, list(scenarios), listed)
    if os.geteuid() != 0:
        sys.stderr.write("netns/check: error: the lab requires root\n")
        return 77
    wanted = selection(asked, listed, suites.selected_shard(listed))
    chosen = [scenarios[name] for name in wanted if name in scenarios]
    in_guests = asked.kernel and limits.needs_guest(probe.observe())
    if in_guests and (refusal := limits.refusal(wanted, platform.machine())):
        sys.stderr.write(f"netns/check: error: {refusal}\n")
        return 3
    if asked.images:
        runnable, _ = split_by_history(chosen)
        build_images(runnable, in_guests=in_guests)
        return 0
    at_once = scenarios_at_once(in_guests=in_guests)
    begun = time.monotonic()
    results = run_selected(chosen, seed=asked.seed, in_guests=in_guests)
    if not asked.names:
        results += mismatches(set(scenarios), set().union(*listed.values()))
    with contextlib.suppress(BrokenPipeError):
        sys.stdout.write("\n" + table(results))
        took = time.monotonic() - begun
        cpu = sum(result.cpu for result in results)
        sys.stdout.write(
            f"Took {took:.0f} s and {cpu:.0f} s of CPU time, with up to {at_once} at a time.\n"
        )
        sys.stdout.write(how_to_repeat(results, asked))
    return exit_status(results, os.environ)
