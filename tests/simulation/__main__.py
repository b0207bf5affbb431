"""Run random sequences of commands and faults on simulated nodes."""

import argparse
import gc
import multiprocessing
import os
import signal
import sys
import tempfile
import time
from collections import Counter
from dataclasses import replace
from functools import partial
from pathlib import Path

import tests.conftest  # noqa: F401  # Puts the nodes' disks in memory.
from tests.simulation import choice, fault_choice, mechanisms, play, speed
from tests.simulation.fault import Fault, Unexpected

MAX_CPU_SECONDS = 300
"""A sequence needs a few seconds, so one that gets here does not end."""


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument(
        "jobs",
        nargs="+",
        metavar="SEED|FIRST-LAST|FILE",
        help="a seed, a range of seeds, or a file with a sequence",
    )
    parser.add_argument("--no-shorten", action="store_true", help="do not shorten failed sequences")
    parser.add_argument("--verbose", action="store_true", help="print every command and warning")
    parser.add_argument("--processes", type=int, default=os.cpu_count(), metavar="NUMBER")
    parser.add_argument(
        "--without", choices=mechanisms.STUBS, metavar="NAME", help="stub this safety mechanism"
    )
    options = parser.parse_args()
    if options.without:
        mechanisms.STUBS[options.without].install()
    jobs = [job for text in options.jobs for job in _jobs(text)]
    speed.install()
    starts = {replace(play.Start.parse(_sequence(job)[0]), seed=0) for job in jobs}
    for start in starts:  # Each child gets a copy of these meshes.
        with tempfile.TemporaryDirectory() as scratch:
            start.world(Path(scratch))
    gc.freeze()  # Otherwise each child's first collection copies all pages.
    failures, detours, drawn = Counter(), Counter(), Counter()
    with multiprocessing.get_context("fork").Pool(options.processes, maxtasksperchild=1) as pool:
        for kinds, rules, faults, report in pool.imap_unordered(partial(_run, options), jobs):
            failures.update(kinds)
            detours.update(rules)
            drawn.update(faults)
            print(report, flush=True)
    for kind in fault_choice.KINDS:
        variants = sorted((variant, n) for (of, variant), n in drawn.items() if of == kind)
        print(f"{kind}:", ", ".join(f"{n} {variant}" for variant, n in variants) or "never")
    for kind, count in failures.most_common():
        print(f"{count} failed: {kind}")
    print(f"detours: {detours.total()}", *(f"{n} {rule}" for rule, n in detours.items()), sep=", ")
    print(f"{len(jobs) - failures.total()} of {len(jobs)} sequences passed")
    return 1 if failures else 0


def _jobs(text):
    first, _, last = text.partition("-")
    if first.isdigit() and (last or first).isdigit():
        return range(int(first), int(last or first) + 1)
    return [Path(text)]


def _sequence(job):
    return (choice.start_of(job), None) if isinstance(job, int) else play.read_sequence(job)


def _run(options, job):
    """Return the kind of the job's fault if it has one, its detours, its drawn faults, and
    its report."""
    began = time.process_time()
    signal.signal(signal.SIGVTALRM, _give_up)
    signal.setitimer(signal.ITIMER_VIRTUAL, MAX_CPU_SECONDS, MAX_CPU_SECONDS)
    outcome = play.play(*_sequence(job), is_strict=isinstance(job, Path))
    title = f"seed {job}" if isinstance(job, int) else job.name
    title += f" ({len(outcome.sequence) - 1} steps, {time.process_time() - began:.0f} s)"
    drawn = fault_choice.tally(outcome.sequence)
    if outcome.fault is None:
        how = f"after {outcome.turns} turns of hints" if outcome.turns else "by itself"
        log = outcome.log if options.verbose else []
        return [], outcome.detours, drawn, "\n".join([*log, f"{title}: healthy {how}"])
    if not options.no_shorten and not isinstance(outcome.fault, Unexpected):
        outcome = play.shorten(outcome)
    return [outcome.fault.kind], [], drawn, _failure_report(title, outcome, verbose=options.verbose)


def _failure_report(title, outcome, *, verbose):
    with tempfile.NamedTemporaryFile(
        "w", prefix="keel-sequence-", dir="/tmp", delete=False
    ) as file:
        file.write("\n".join([f"# {outcome.fault.kind}", *outcome.sequence, ""]))
    Path(f"{file.name}.log").write_text("\n".join([*outcome.log, outcome.fault.detail, ""]))
    lines = [
        *(outcome.log if verbose else ()),
        f"{title}: FAILED: {outcome.fault.kind}",
        *(f"    {line}" for line in (*outcome.fault.detail.splitlines(), *outcome.sequence)),
        f"  This sequence is in {file.name}, and its log in {file.name}.log",
    ]
    return "\n".join(lines)


def _give_up(*_):
    raise Fault("the sequence does not end")


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # The order of a set must not depend on the run.
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    sys.stdin = open(os.devnull)  # noqa: SIM115  # No command may ask a question.
    sys.exit(main())
