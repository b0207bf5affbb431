"""The lab detects a past peak of memory, and fails a scenario in which a unit exceeds its limit."""

import subprocess
import sys

import pytest

from netns.scenario import Failed, Report
from netns.steps import memory

SPIKE = "b'x' * (80 << 20); print(flush=True); input()"


def test_a_peak_is_seen_after_the_memory_was_freed():
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", SPIKE], **pipes) as process:
        process.stdout.readline()
        peak = memory.peak_megabytes([process.pid])
        process.communicate(b"\n")
    assert 75 < peak < 160
    assert memory.peak_megabytes([process.pid]) == 0


def test_a_unit_over_its_limit_fails_the_scenario():
    peaks = {unit: float(limit) for unit, limit in memory.limits().items()}
    memory.expect_within_limits(peaks, Report())
    with pytest.raises(Failed, match=r"keel-passes\.service: peak 274 MB, MemoryMax=256M"):
        memory.expect_within_limits({**peaks, "keel-passes.service": 274.0}, Report())
