"""`netns/check` runs the scenarios, each in a separate lab.

Invariants:
(C1) A scenario passes if it ran and raised nothing. A scenario is never retried. Only the
     measurement of the link before a scenario is repeated, once, if it is out of range (void).
(C2) Every name in required.txt must be a scenario that passes, and every scenario must be in
     required.txt. Each scenario is in exactly one suite, so the suites together run all.
(C3) Scenarios run in parallel, because they mostly wait for links and timers. They are independent.
     If the load distorts the standard link, the measurement before the scenario detects that.
     A heavy scenario counts as several. Appliances use CPU time even while they wait, so a run with
     too many scenarios at once takes longer in all.
(C4) A scenario whose process dies or hangs has failed. The other scenarios continue, and the table
     is still printed. The reasons follow the table, because often only the end of a log is kept.
(C5) If the sources lack an earlier release, a scenario that needs that release is left out, and
     the table says why. With KEEL_LEAVE_NOTHING_OUT set, as in CI, that is a failure.
(C6) A scenario also fails if one of keel's units used more memory than its MemoryMax= allows.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import multiprocessing
import os
import sys
import time
import traceback
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

from netns import suites
from netns.images import image, sources
from netns.machines.lab import Lab, forget_snapshot, has_snapshot, layers_of
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Quality, names
from netns.scenario import (
    SHORT,
    STANDARD,
    Failed,
    Report,
    Scenario,
    discover,
    is_void,
    measure_link,
)
from netns.steps import memory, mesh, releases

TARGETS = {"quick": "check", "rest": "check-rest", "long": "scenarios-long"}
DEFAULT_SEED = 1
AT_ONCE = 5  # Each scenario uses about 0.4 cores. KEEL_SCENARIOS_AT_ONCE overrides this.
HEAVY_PLACES = 3  # Two databases at once can overload two slow cores until systemd times out.
# The database's longest scenarios take nearly an hour beside others, on two slow cores.
LONGEST_SECONDS = 16 * PATIENCE_SECONDS
WHY_CHARS = 600
EXIT_SECONDS = 60  # How long a process may take to exit after it has sent its result.
SPAWN = multiprocessing.get_context("spawn")
LEFT_OUT = "left-out"
HEADERS = ("SCENARIO", "SECONDS", "CPU", "RESULT", "LINK", "WIREGUARD", "SEED")


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The result of one scenario."""

    name: str
    seconds: float
    verdict: str  # "passed", or one word for the kind of failure.
    cpu: float = 0  # The CPU seconds of the scenario's process and of its appliances.
    why: str = ""  # The exception, or how the scenario's process ended.
    link: str = "-"
    wireguard: str = "-"
    seed: str = "-"


def mismatches(found: set[str], required: set[str]) -> list[Result]:
    """Return a failed result for each name that is missing or not required (C2)."""
    return [
        Result(name=name, seconds=0, verdict="missing" if name in required else "not-required")
        for name in sorted(found ^ required)
    ]


def without_history(scenarios: Iterable[Scenario], require: Callable[[str], None]) -> list[Result]:
    """Return a result for each scenario for whose commit `require` raises NoHistory (C5)."""
    left_out = []
    for one in scenarios:
        if release := sources.RELEASES.get(one.image):
            try:
                require(release.commit)
            except sources.NoHistory as error:
                why = f"left out: the scenario {error}"
                left_out.append(Result(name=one.name, seconds=0, verdict=LEFT_OUT, why=why))
    return left_out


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
    widths = [max(len(row[column]) for row in rows) for column in range(len(HEADERS))]
    lines = [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]
    passed = sum(result.verdict == "passed" for result in results)
    left_out = sum(result.verdict == LEFT_OUT for result in results)
    count = f"{passed} passed, {len(results) - passed - left_out} failed"
    lines.append(f"{count}, {left_out} left out" if left_out else count)
    lines += [f"{one.name}: {one.why}" for one in results if one.why]
    return "\n".join(lines) + "\n"


def snapshot_name(scenario: Scenario, run: int) -> str:
    """Name the snapshot that similar scenarios share. `run` is a process ID."""
    kind = (scenario.members, scenario.mode, scenario.family, scenario.image)
    network = (sorted(scenario.nat.items()), scenario.packaged_spec)
    saved = scenario.saved and (scenario.saved.__module__, scenario.saved.__name__)
    text = repr((kind, network, scenario.joined, saved))
    return f"check-{run}-{hashlib.sha256(text.encode()).hexdigest()[:8]}"


def lab_name(scenario: Scenario, run: int) -> str:
    return f"check-{run}-{scenario.name.replace('_', '-')}"[:32].rstrip("-")


def run_scenario(scenario: Scenario, run: int, first_seed: int) -> Result:
    """Create a lab, measure its link, run the scenario, and remove the lab."""
    report = Report(scenario.name)
    report.note("-- started")
    begun = time.monotonic()
    lab = Lab(lab_name(scenario, run), backoff=0.2)
    ran = {}
    why = ""
    try:
        with lab:
            seed = _bring_up(lab, scenario, run, report, first_seed)
            ran = {**lab.backends(), "seed": str(seed)}
            try:
                releases.upgrade(lab, report, *scenario.upgraded)
                with memory.watching(lab) as peaks:
                    scenario.run(lab, report)
                memory.expect_within_limits(peaks, report)
            except BaseException:
                lab.collect_failure()
                raise
        verdict = "passed"
    except VoidLink as error:
        verdict, why = "void", str(error)
        report.note(why)
    except Exception as error:  # noqa: BLE001 - any exception becomes the scenario's result (C4)
        verdict, why = "failed", reason(error)
        report.note(traceback.format_exc())
    report.note(f"-- {verdict}")
    return Result(
        name=scenario.name,
        seconds=time.monotonic() - begun,
        verdict=verdict,
        cpu=lab.cpu_seconds + sum(os.times()[:4]),
        why=why,
        **ran,
    )


def reason(error: Exception) -> str:
    """Return the exception and the line of the scenario that raised it, truncated."""
    frames = traceback.extract_tb(error.__traceback__)
    inside = [one for one in frames if Path(one.filename).parent.name == "scenarios"] or frames
    place = f"{Path(inside[-1].filename).name}:{inside[-1].lineno}"
    return f"{place}: {type(error).__name__}: {error}"[:WHY_CHARS]


Work = Callable[[str, int, Connection], None]
"""Runs the named scenario, and sends its Result."""


def run_all(
    scenarios: Sequence[Scenario],
    *,
    at_once: int,
    seed: int = DEFAULT_SEED,
    work: Work | None = None,
    clean: Callable[[Scenario, int], None] | None = None,
) -> list[Result]:
    """Run each scenario in its own process and lab, `at_once` in parallel (C3, C4)."""
    run = os.getpid()
    work = work or partial(_run_named, seed=seed)
    each = partial(_run_apart, run=run, work=work, clean=clean or _take_down)
    try:
        return in_turns(each, scenarios, at_once)
    finally:
        for name in {snapshot_name(one, run) for one in scenarios}:
            forget_snapshot(name)
            image.remove_lock(name)


def in_turns(
    each: Callable[[Scenario], Result], scenarios: Sequence[Scenario], at_once: int
) -> list[Result]:
    """Start the first scenario that has room, until all have run. The results keep their order."""
    started: dict[str, Future[Result]] = {}
    running: dict[Future[Result], Scenario] = {}
    with ThreadPoolExecutor(at_once) as pool:
        while len(started) < len(scenarios):
            waiting = [one for one in scenarios if one.name not in started]
            if chosen := next_to_start(waiting, running.values(), at_once):
                started[chosen.name] = pool.submit(each, chosen)
                running[started[chosen.name]] = chosen
                continue
            for ended in wait(running, return_when=FIRST_COMPLETED).done:
                del running[ended]
    return [started[one.name].result() for one in scenarios]


def next_to_start(
    waiting: Sequence[Scenario], running: Collection[Scenario], at_once: int
) -> Scenario | None:
    """Return the first scenario that fits beside the running ones (C3). Any scenario fits alone."""

    def places(scenario: Scenario) -> int:
        return HEAVY_PLACES if scenario.is_heavy else 1

    free = at_once - sum(map(places, running))
    return next((one for one in waiting if not running or places(one) <= free), None)


def _run_apart(
    scenario: Scenario, *, run: int, work: Work, clean: Callable[[Scenario, int], None]
) -> Result:
    begun = time.monotonic()
    result, why = run_in_child(work, scenario.name, run, LONGEST_SECONDS)
    if result is not None:
        return result
    Report(scenario.name).note(f"-- failed: its process {why}")
    clean(scenario, run)
    return Result(
        name=scenario.name,
        seconds=time.monotonic() - begun,
        verdict="crashed",
        why=f"its process {why}",
    )


def run_in_child(work: Work, name: str, run: int, seconds: float) -> tuple[Result | None, str]:
    """Run `work` in a child process. Return its result, or None and how the child ended (C4)."""
    receiver, sender = SPAWN.Pipe(duplex=False)
    process = SPAWN.Process(target=work, args=(name, run, sender))
    process.start()
    sender.close()
    try:
        if receiver.poll(seconds):
            result: Result = receiver.recv()
            return result, ""
        process.kill()
        return None, f"did not finish in {seconds:g} s"
    except EOFError:
        process.join()
        return None, f"exited with status {process.exitcode}"
    finally:
        receiver.close()
        process.join(EXIT_SECONDS)
        process.kill()


def _run_named(name: str, run: int, sender: Connection, *, seed: int) -> None:
    (scenario,) = (one for one in discover() if one.name == name)
    sender.send(run_scenario(scenario, run, seed))


def _take_down(scenario: Scenario, run: int) -> None:
    Lab(lab_name(scenario, run)).down()


class VoidLink(Failed):
    """Both measurements of the link were out of range."""


def _bring_up(lab: Lab, scenario: Scenario, run: int, report: Report, first_seed: int) -> int:
    """Boot the scenario's lab, and return the seed of the accepted link. Raises VoidLink."""
    if not scenario.joined and not scenario.saved:
        return _measured(lab, scenario, report, first_seed, partial(_boot, lab, scenario))
    saved = snapshot_name(scenario, run)
    with image.one_at_a_time(saved):
        if not has_snapshot(saved):
            seed = _measured(lab, scenario, report, first_seed, partial(_boot, lab, scenario))
            try:
                _prepare(lab, scenario, report)
            except BaseException:
                lab.collect_failure()
                raise
            lab.save(saved)
            return seed
    return _measured(lab, scenario, report, first_seed, partial(_load, lab, scenario, saved))


def _prepare(lab: Lab, scenario: Scenario, report: Report) -> None:
    """Do the shared work over a fast link. Other scenarios test that work over the bad link."""
    _set_links(lab, SHORT)
    if scenario.joined:
        mesh.join_all(lab, names(scenario.members))
    if scenario.saved:
        scenario.saved(lab, report)
    _set_links(lab, scenario.link)


def _set_links(lab: Lab, quality: Quality) -> None:
    for name in lab.state().members:
        lab.set_link(name, quality)


def _measured(
    lab: Lab, scenario: Scenario, report: Report, first_seed: int, start: Callable[[int], None]
) -> int:
    for seed in (first_seed, first_seed + 1):  # The second seed is for a void link (C1).
        start(seed)
        report.note(lab.describe())
        if scenario.link != STANDARD or scenario.members < 2:
            return seed
        pings = measure_link(lab, names(scenario.members))
        report.note(f"link: {pings}")
        if not is_void(pings):
            return seed
        report.note("the link's delay or loss is out of range")
    raise VoidLink("the link's delay or loss was out of range in both measurements")


def _load(lab: Lab, scenario: Scenario, saved: str, seed: int) -> None:
    lab.load(saved, seed=seed)
    _set_links(lab, scenario.link)


def _boot(lab: Lab, scenario: Scenario, seed: int) -> None:
    lab.down()
    lab.up(
        members=scenario.members,
        link=scenario.link,
        seed=seed,
        mode=scenario.mode,
        family=scenario.family,
        base=scenario.image,
        nat=scenario.nat,
        packaged_spec=scenario.packaged_spec,
    )


def build_images(scenarios: Iterable[Scenario]) -> None:
    """Build the images in advance, so that no scenario's time includes a build."""
    bases = sorted({"appliance", *(scenario.image for scenario in scenarios)}, reverse=True)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(layers_of, bases))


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
    elif asked.rest:
        chosen = rest
    elif asked.long:
        chosen = [suite for suite in listed if suite not in chosen]
    elif asked.shard:
        chosen = [shards[asked.shard]]
    return suites.longest_first(listed, chosen)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the scenarios that the arguments select. Return 0 if none failed."""
    listed = suites.read()
    scenarios = {one.name: one for one in discover()}
    asked = arguments(argv, list(scenarios), listed)
    if os.geteuid() != 0:
        sys.stderr.write("netns/check: error: the lab requires root\n")
        return 77
    wanted = selection(asked, listed, suites.selected_shard())
    chosen = [scenarios[name] for name in wanted if name in scenarios]
    left_out = without_history(chosen, sources.require_commit)
    runnable = [one for one in chosen if one.name not in {result.name for result in left_out}]
    build_images(runnable)
    if asked.images:
        return 0
    at_once = max(1, int(os.environ.get("KEEL_SCENARIOS_AT_ONCE", AT_ONCE)))
    begun = time.monotonic()
    results = [*run_all(runnable, at_once=at_once, seed=asked.seed), *left_out]
    if not asked.names:
        results += mismatches(set(scenarios), set().union(*listed.values()))
    with contextlib.suppress(BrokenPipeError):
        sys.stdout.write("\n" + table(results))
        took = time.monotonic() - begun
        cpu = sum(result.cpu for result in results)
        sys.stdout.write(
            f"Took {took:.0f} s and {cpu:.0f} s of CPU time, with up to {at_once} at a time.\n"
        )
    return exit_status(results, os.environ)
