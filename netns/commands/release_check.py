"""`netns/releasecheck` runs every check of a release on one commit, and prints one table.

The run takes hours. It records the result of each make target and of each scenario, so the same
command continues after an interruption.

Invariants:
(R1) A result counts only for the commit on which it was obtained. When a target or a scenario
     ends, the checkout must still be at that commit, and have no changes.
(R2) The release has passed only if the last result of every target and every scenario is a pass.
     A scenario that was left out has not passed.
(R3) The next run repeats what has failed, but the table keeps every failure.
(R4) What was running at an interruption has no result.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path

from netns import runner, suites
from netns.commands.check import aligned
from netns.commands.cli import EXPECTED
from netns.images import image, sources
from netns.images.image import say
from netns.runner import Result
from netns.scenario import discover

FIRST = (
    *("lint", "test", "packages", "etcd-test", "lab-test", "lint-ansible"),
    *("database-test", "page-test", "docs-test", "lint-certificates", "lint-alerts"),
    *("lint-workflows", "tour"),
)
"""These targets are short, so a failure shows early."""
BESIDE_SCENARIOS = ("image-coverage", "image-test", "sequences", "simulate", "compare", "search")
"""These targets only compute. They use the CPU time that the scenarios leave."""
LAST = ("scenarios-kernel", "vm")
"""Their guests have time limits, which the load of all shards could exhaust."""
PASSED = "passed"
SELECTING = ("MAKE", "GNUMAKE", "MFLAGS", "PYTEST_ADDOPTS", "SEEDS", "KEEL_")
"""Variables that begin like this could skip a part of the work, as `SEEDS=1` does."""
OF_THE_MACHINE = ("KEEL_CACHE", "KEEL_MIRROR", "KEEL_PATIENCE", "KEEL_SCENARIOS_AT_ONCE")
HEADERS = ("PART", "PASSED", "MINUTES", "RESULT")

Parts = Mapping[str, Sequence[str]]
"""The rows of the table. Each has the names of its results: one target, or a suite's scenarios."""


class NotOneCommit(Exception):
    """The checkout differs from the commit that is checked (R1)."""


def commit_of(checkout: Path) -> str:
    """Return the checkout's commit. Raises NotOneCommit if any file differs from that commit."""

    def git(*words: str) -> str:
        argv = [*sources.GIT, *words]
        return subprocess.run(argv, cwd=checkout, check=True, capture_output=True, text=True).stdout

    if not (checkout / ".git").exists():
        raise NotOneCommit("these sources are not a git clone\nhint: run the check in a clone")
    if changed := git("status", "--porcelain", "--untracked-files=normal").splitlines():
        raise NotOneCommit(
            f"{changed[0][3:]} differs from the commit\n"
            "hint: commit or stash the changes, or run the check in a clone of its own"
        )
    return git("rev-parse", "HEAD").strip()


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The results of one commit. Each result is a file, so a crash cannot damage another."""

    checkout: Path
    commit: str
    directory: Path

    def results(self) -> list[Result]:
        """Return the results, the oldest first."""
        files = sorted(self.directory.glob("*.json"))
        return [Result(**json.loads(file.read_text())) for file in files]

    def remaining(self, names: Iterable[str]) -> list[str]:
        last = {result.name: result.verdict for result in self.results()}
        return [name for name in names if last.get(name) != PASSED]

    def add(self, result: Result) -> None:
        if commit_of(self.checkout) != self.commit:
            raise NotOneCommit(
                f"the checkout is no longer at commit {self.commit[:8]}\n"
                "hint: check that commit out, and run this command again"
            )
        self.directory.mkdir(parents=True, exist_ok=True)
        new = self.directory / f"{time.time_ns()}.new"
        with new.open("w") as file:
            json.dump(asdict(result), file)
            file.flush()
            os.fsync(file.fileno())
        new.rename(new.with_suffix(".json"))
        say(f"{result.name}: {result.verdict} after {result.seconds:.0f} s")


def target_name(target: str) -> str:
    """Name a target's result. A scenario may have the same name as a target."""
    return f"make {target}"


def parts_of(listed: suites.Suites) -> Parts:
    """Return every target and every suite, except the scenarios that download other programs."""
    targets = map(target_name, (*FIRST, *BESIDE_SCENARIOS, *LAST))
    scenarios = {f"scenarios: {one}": list(listed[one]) for one in listed if one != suites.OUTSIDE}
    return {**{name: [name] for name in targets}, **scenarios}


def table(parts: Parts, results: Sequence[Result]) -> str:
    """Format one row for each part, followed by the reason for each failure (R3)."""
    last = {result.name: result for result in results}
    failures = [result for result in results if result.verdict != PASSED]
    rows: list[Sequence[str]] = [HEADERS]
    for part, names in parts.items():
        ended = [last[name] for name in names if name in last]
        passed = sum(result.verdict == PASSED for result in ended)
        if passed < len(ended):
            verdict = "FAILED"
        elif passed < len(names):
            verdict = "not finished"
        elif any(failure.name in names for failure in failures):
            verdict = "passed after a failure"
        else:
            verdict = PASSED
        minutes = sum(result.seconds for result in ended) / 60
        rows.append((part, f"{passed} of {len(names)}", f"{minutes:.0f}", verdict))
    reasons = [f"{failure.name}: {failure.verdict}: {failure.why}" for failure in failures]
    return "\n".join([*aligned(rows), *reasons]) + "\n"


def make(target: str, record: Record, *, nice: int = 0) -> Result:
    """Run a target, and keep its output. Raises KeyboardInterrupt if it was interrupted (R4)."""
    record.directory.mkdir(parents=True, exist_ok=True)
    log = record.directory / f"{target}-{time.strftime('%Y%m%dT%H%M%S')}.log"
    say(f"{target_name(target)}: started; the output is in {log}")
    begun = time.monotonic()
    with log.open("w") as output:
        status = subprocess.run(
            ["nice", f"--adjustment={nice}", "make", target],
            cwd=record.checkout,
            env=os.environ | {"KEEL_LEAVE_NOTHING_OUT": "1"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            check=False,
        ).returncode
    if -status in runner.INTERRUPTIONS:
        raise KeyboardInterrupt
    return Result(
        name=target_name(target),
        seconds=time.monotonic() - begun,
        verdict="failed" if status else PASSED,
        why=f"see {log}" if status else "",
    )


def run_targets(
    targets: Iterable[str], record: Record, stop: threading.Event, *, nice: int = 0
) -> None:
    for target in targets:
        if record.remaining([target_name(target)]) and not stop.is_set():
            record.add(make(target, record, nice=nice))


def run_scenarios(record: Record) -> None:
    """Start the heavy scenarios first, because only one of them runs at a time."""
    listed = suites.read()
    names = suites.longest_first(listed, (one for one in listed if one != suites.OUTSIDE))
    known = {one.name: one for one in discover()}
    chosen = sorted(map(known.__getitem__, record.remaining(names)), key=lambda s: not s.is_heavy)
    runner.run_selected(chosen, ended=record.add)


def run(record: Record, scenarios: Callable[[Record], None] = run_scenarios) -> None:
    """Run everything that has not passed on this commit."""
    for name in list(os.environ):
        if name.startswith(SELECTING) and name not in OF_THE_MACHINE:
            del os.environ[name]
    stop = threading.Event()
    run_targets(FIRST, record, stop)
    with ThreadPoolExecutor(1) as pool:
        computing = pool.submit(run_targets, BESIDE_SCENARIOS, record, stop, nice=19)
        try:
            scenarios(record)
            computing.result()
        except BaseException:
            stop.set()
            say("stopping; waiting for the targets that are running")
            raise
    run_targets(LAST, record, stop)


def run_until_stopped(record: Record) -> int:
    """Return 0 if the run has reached its end, whatever its results are."""
    runner.end_like_ctrl_c()
    try:
        with image.one_at_a_time("release-check"):
            run(record)
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except (NotOneCommit, *EXPECTED) as error:
        sys.stderr.write(f"netns/releasecheck: error: {error}\n")
        return 1
    return 0


def report(record: Record, parts: Parts) -> int:
    """Print the table. Return 0 if the release has passed (R2)."""
    sys.stdout.write(f"\n{table(parts, record.results())}")
    names = [name for part in parts.values() for name in part]
    if remaining := record.remaining(names):
        sys.stdout.write(
            f"{len(remaining)} of {len(names)} checks have not passed on commit"
            f" {record.commit[:8]}. `make release-check` runs them.\n"
        )
        return 1
    sys.stdout.write(f"All {len(names)} checks have passed on commit {record.commit[:8]}.\n")
    return 0


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="netns/releasecheck",
        description="Run every check of a release on this commit, and print one table. Requires"
        " root. After Ctrl-C or a failure, the same command runs what has not passed yet.",
    )
    parser.add_argument("--table", action="store_true", help="print the table, and run nothing")
    asked = parser.parse_args(argv)
    if os.geteuid() != 0:
        sys.stderr.write("netns/releasecheck: error: the lab requires root\n")
        return 77
    try:
        commit = commit_of(sources.CHECKOUT)
    except NotOneCommit as error:
        sys.stderr.write(f"netns/releasecheck: error: {error}\n")
        return 1
    directory = image.cache() / "release-checks" / commit
    record = Record(checkout=sources.CHECKOUT, commit=commit, directory=directory)
    status = 0 if asked.table else run_until_stopped(record)
    return max(status, report(record, parts_of(suites.read())))
