"""Compares the peak memory of keel's units with their MemoryMax=, during a scenario.

A kernel without the memory controller in cgroup v2 does not enforce the limit, and systemd reports
no peak there. So the processes of each unit are sampled. The kernel keeps each process's own peak,
so only a process that begins and ends between two samples is missed. Mapped files are not counted:
under a limit the kernel would reclaim them.
"""

from __future__ import annotations

import contextlib
import re
import threading
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from netns.images import sources
from netns.machines.lab import Lab, LabError
from netns.scenario import Report

SAMPLE_SECONDS = 1.0


def limits() -> dict[str, int]:
    """Return the MemoryMax= of each unit that sets it, in megabytes."""
    found = {}
    for unit in sorted((sources.CHECKOUT / "systemd").glob("*.service")):
        if match := re.search(r"^MemoryMax=(.*)$", unit.read_text(), flags=re.MULTILINE):
            found[unit.name] = int(match[1].removesuffix("M"))
    return found


def peak_megabytes(pids: Iterable[int]) -> float:
    """The sum of the processes' peaks, without their mapped files."""
    kilobytes = 0
    for pid in pids:
        with contextlib.suppress(OSError, KeyError):  # The process has exited.
            status = Path(f"/proc/{pid}/status").read_text()
            sizes = dict(re.findall(r"^(\w+):\s+(\d+) kB$", status, flags=re.MULTILINE))
            kilobytes += int(sizes["VmHWM"]) - int(sizes["RssFile"])
    return kilobytes / 1024


@contextlib.contextmanager
def watching(lab: Lab) -> Iterator[Mapping[str, float]]:
    """Yields each limited unit's highest peak on any appliance so far, in megabytes."""
    peaks = dict.fromkeys(limits(), 0.0)
    stopped = threading.Event()

    def watch() -> None:
        while not stopped.wait(SAMPLE_SECONDS):
            with contextlib.suppress(LabError):  # The scenario is loading a snapshot.
                _sample(lab, peaks)

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield peaks
    finally:
        stopped.set()
        thread.join()


def _sample(lab: Lab, peaks: dict[str, float]) -> None:
    for name in lab.state().members:
        machine = lab.machine(name)
        for unit, peak in peaks.items():
            peaks[unit] = max(peak, peak_megabytes(machine.processes_of(unit)))


def expect_within_limits(peaks: Mapping[str, float], report: Report) -> None:
    for unit, limit in limits().items():
        if peak := peaks[unit]:
            report.expect(peak <= limit, f"{unit}: peak {peak:.0f} MB, MemoryMax={limit}M")
