"""Runs scenarios, each in a separate process and lab.

Invariants:
* A scenario passes if it ran and raised nothing. A scenario is never retried. It starts only once
  the standard link is measured to be in range, and is void if that never happens.
* (N1) Scenarios run in parallel, because they mostly wait for links and timers. They are
  independent. If the load distorts the standard link, the measurement before the scenario detects
  that. A heavy scenario counts as several. Appliances use CPU time even while they wait, so a run
  with too many scenarios at once takes longer in all.
* (N2) A scenario whose process dies or hangs has failed. The other scenarios continue.
* (N3) If the sources lack an earlier release, a scenario that needs that release is left out, and
  its result says why.
* A scenario also fails if one of keel's units used more memory than its MemoryMax= allows.
* (N4) In guests, each scenario has a guest and a processor of its own, and shares no snapshot.
"""

from __future__ import annotations

import contextlib
import hashlib
import multiprocessing
import os
import signal
import time
import traceback
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

from netns.images import image, sources, systems
from netns.machines.lab import Lab, forget_snapshot, has_snapshot, layers_of
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Quality, names
from netns.scenario import (
    SHORT,
    STANDARD,
    Report,
    Scenario,
    VoidLink,
    discover,
    measure_link,
    wait_for_standard_link,
)
from netns.steps import memory, mesh, releases
from netns.uml import guest

DEFAULT_SEED = 1
AT_ONCE = 5  # Each scenario uses about 0.4 cores. KEEL_SCENARIOS_AT_ONCE overrides this.
HEAVY_PLACES = 3  # Two databases at once can overload two slow cores until systemd times out.
# The database's longest scenarios take nearly an hour beside others, on two slow cores.
LONGEST_SECONDS = 16 * PATIENCE_SECONDS
WHY_CHARS = 600
EXIT_SECONDS = 60  # How long a process may take to exit after it has sent its result.
SPAWN = multiprocessing.get_context("spawn")
LEFT_OUT = "left-out"
INTERRUPTIONS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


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


def without_history(scenarios: Iterable[Scenario], require: Callable[[str], None]) -> list[Result]:
    """Return a result for each scenario for whose commit `require` raises NoHistory (N3)."""
    left_out = []
    for one in scenarios:
        if release := sources.RELEASES.get(one.image):
            try:
                require(release.commit)
            except sources.NoHistory as error:
                why = f"left out: the scenario {error}"
                left_out.append(Result(name=one.name, seconds=0, verdict=LEFT_OUT, why=why))
    return left_out


def snapshot_name(scenario: Scenario, run: int) -> str:
    """Name the snapshot that similar scenarios share. `run` is a process ID."""
    kind = (scenario.members, scenario.mode, scenario.family, scenario.image)
    network = (sorted(scenario.nat.items()), scenario.packaged_spec)
    saved = scenario.saved and (scenario.saved.__module__, scenario.saved.__name__)
    text = repr((kind, network, scenario.joined, saved))
    return f"check-{run}-{hashlib.sha256(text.encode()).hexdigest()[:8]}"


def lab_name(scenario: Scenario, run: int) -> str:
    return f"check-{run}-{scenario.name.replace('_', '-')}"[:32].rstrip("-")


def run_scenario(scenario: Scenario, run: int, seed: int) -> Result:
    """Create a lab, measure its link, run the scenario, and remove the lab."""
    report = Report(scenario.name)
    report.note("-- started")
    begun = time.monotonic()
    lab = Lab(lab_name(scenario, run), backoff=0.2)
    ran = {}
    why = ""
    try:
        with lab:
            _bring_up(lab, scenario, run, report, seed)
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
    except Exception as error:  # noqa: BLE001 - any exception becomes the scenario's result (N2)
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


def run_in_guest(scenario: Scenario, run: int, seed: int) -> Result:
    """Like run_scenario, but in a guest (N4). The result has the host's seconds and CPU time."""
    build_images([scenario])  # The checkout may have changed, and a guest cannot build.
    begun = time.monotonic()
    try:
        result = guest.call(partial(run_scenario, scenario, run, seed))
    except guest.GuestFailed as error:
        Report(scenario.name).note(f"-- failed: {error}")
        result = Result(name=scenario.name, seconds=0, verdict="crashed", why=str(error))
    return replace(result, seconds=time.monotonic() - begun, cpu=sum(os.times()[:4]))


def reason(error: Exception) -> str:
    """Return the exception and the line of the scenario that raised it, truncated."""
    frames = traceback.extract_tb(error.__traceback__)
    inside = [one for one in frames if Path(one.filename).parent.name == "scenarios"] or frames
    place = f"{Path(inside[-1].filename).name}:{inside[-1].lineno}"
    return f"{place}: {type(error).__name__}: {error}"[:WHY_CHARS]


Work = Callable[[str, int, Connection], None]
"""Runs the named scenario, and sends its Result."""
Ended = Callable[[Result], None]
"""Gets each result as soon as its scenario has ended, but none after Ctrl-C."""


def end_like_ctrl_c() -> None:
    """Let a closed terminal or `kill` take this process's lab down, which would otherwise stay."""
    for ending in INTERRUPTIONS:
        if signal.getsignal(ending) != signal.SIG_IGN:  # As by nohup.
            signal.signal(ending, signal.default_int_handler)


def scenarios_at_once(*, in_guests: bool = False) -> int:
    given = os.environ.get("KEEL_SCENARIOS_AT_ONCE") or str(AT_ONCE)
    if not given.isdecimal():
        raise SystemExit(f"lab: error: KEEL_SCENARIOS_AT_ONCE is {given}, which is not a number")
    wanted = max(1, int(given))
    return min(wanted, len(guest.processors())) if in_guests else wanted


def run_selected(
    chosen: Sequence[Scenario],
    *,
    seed: int = DEFAULT_SEED,
    ended: Ended = lambda _: None,
    in_guests: bool = False,
) -> list[Result]:
    """Build the images, and run the scenarios that these sources can run (N3)."""
    runnable, left_out = split_by_history(chosen)
    for result in left_out:
        ended(result)
    build_images(runnable, in_guests=in_guests)
    at_once = scenarios_at_once(in_guests=in_guests)
    work = partial(_run_named, seed=seed, in_guest=in_guests)
    return [*run_all(runnable, at_once=at_once, work=work, ended=ended), *left_out]


def split_by_history(chosen: Sequence[Scenario]) -> tuple[list[Scenario], list[Result]]:
    """Return the scenarios that can run, and the results of those that are left out."""
    left_out = without_history(chosen, sources.require_commit)
    names_left_out = {result.name for result in left_out}
    return [one for one in chosen if one.name not in names_left_out], left_out


def run_all(
    scenarios: Sequence[Scenario],
    *,
    at_once: int,
    work: Work,
    clean: Callable[[Scenario, int], None] | None = None,
    ended: Ended = lambda _: None,
) -> list[Result]:
    """Run each scenario in its own process and lab, `at_once` in parallel (N1, N2)."""
    run = os.getpid()
    each = partial(_run_apart, run=run, work=work, clean=clean or _take_down)
    try:
        return in_turns(each, scenarios, at_once, ended)
    finally:
        for name in {snapshot_name(one, run) for one in scenarios}:
            forget_snapshot(name)
            image.remove_lock(name)


def in_turns(
    each: Callable[[Scenario], Result], scenarios: Sequence[Scenario], at_once: int, ended: Ended
) -> list[Result]:
    """Start the first scenario that has room, until all have run. The results keep their order."""
    started: dict[str, Future[Result]] = {}
    running: dict[Future[Result], Scenario] = {}
    with ThreadPoolExecutor(at_once) as pool:
        while running or len(started) < len(scenarios):
            waiting = [one for one in scenarios if one.name not in started]
            if chosen := next_to_start(waiting, running.values(), at_once):
                started[chosen.name] = pool.submit(each, chosen)
                running[started[chosen.name]] = chosen
                continue
            for done in wait(running, return_when=FIRST_COMPLETED).done:
                del running[done]
                ended(done.result())
    return [started[one.name].result() for one in scenarios]


def next_to_start(
    waiting: Sequence[Scenario], running: Collection[Scenario], at_once: int
) -> Scenario | None:
    """Return the first scenario that fits beside the running ones (N1). Any scenario fits alone."""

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
    """Run `work` in a child process. Return its result, or None and how the child ended (N2)."""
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


def _run_named(name: str, run: int, sender: Connection, *, seed: int, in_guest: bool) -> None:
    end_like_ctrl_c()
    (scenario,) = (one for one in discover() if one.name == name)
    perform = run_in_guest if in_guest else run_scenario
    with contextlib.suppress(KeyboardInterrupt):
        sender.send(perform(scenario, run, seed))


def _take_down(scenario: Scenario, run: int) -> None:
    Lab(lab_name(scenario, run)).down()


def _bring_up(lab: Lab, scenario: Scenario, run: int, report: Report, seed: int) -> None:
    """Boot the scenario's lab, or load it from a snapshot. Raises VoidLink."""
    if not scenario.joined and not scenario.saved:
        _boot(lab, scenario, seed)
        _check_link(lab, scenario, report)
        return
    saved = snapshot_name(scenario, run)
    with image.one_at_a_time(saved):
        if not has_snapshot(saved):
            _boot(lab, scenario, seed)
            _check_link(lab, scenario, report)
            try:
                _prepare(lab, scenario, report)
            except BaseException:
                lab.collect_failure()
                raise
            lab.save(saved)
            return
    _load(lab, scenario, saved, seed)
    _check_link(lab, scenario, report)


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


def _check_link(lab: Lab, scenario: Scenario, report: Report) -> None:
    report.note(lab.describe())
    if scenario.link == STANDARD and scenario.members > 1:
        wait_for_standard_link(partial(measure_link, lab, names(scenario.members)), report)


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


def build_images(scenarios: Collection[Scenario], *, in_guests: bool = False) -> None:
    """Build the images in advance, so that no scenario's time includes a build."""
    bases = sorted({"appliance", *(scenario.image for scenario in scenarios)}, reverse=True)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(layers_of, bases))
        list(pool.map(_build_layer, {layer for one in scenarios for layer in one.layers}))
    if in_guests:
        guest.build()


def _build_layer(name: str) -> Path:
    return systems.past() if name == "past" else image.layer(name)
