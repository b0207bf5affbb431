"""Measures the CPU time of an idle member while all paths are direct.

The mesh has no etcd, whose CPU time would hide keel's. Whole appliances are measured, so the figure
includes the timers, the channel and WireGuard.
"""

from __future__ import annotations

import statistics
import time

from netns.benches.rows import Row
from netns.machines.lab import Lab

SETTLE_SECONDS = 60.0  # The passes that follow a join end within this time.
IDLE_SECONDS = 300.0  # The timers run a whole number of times.


def measure(lab: Lab) -> Row:
    """Measure a mesh whose members have joined."""
    time.sleep(SETTLE_SECONDS)
    before = used(lab)
    time.sleep(IDLE_SECONDS)
    return Row(
        what="CPU time of an idle member without etcd, with direct paths (% of a core)",
        keel=f"{100 * (used(lab) - before) / IDLE_SECONDS:.2f}",
    )


def used(lab: Lab) -> float:
    """Return the mean CPU seconds of the appliances since their boot."""
    return statistics.mean(lab.machine(name).cpu_seconds() for name in lab.state().members)
