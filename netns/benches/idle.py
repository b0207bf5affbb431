"""Measures the CPU time that the search for paths costs while all paths are direct.

A mesh of this checkout and a mesh of keel 0.2, which has no such search, are idle at the same time.
They have no etcd, whose CPU time would hide the difference. Whole appliances are measured, so the
figure includes the timers, the channel and WireGuard.
"""

from __future__ import annotations

import statistics
import time

from netns.benches import rows
from netns.benches.rows import Row
from netns.images import sources
from netns.machines.lab import Lab

SETTLE_SECONDS = 60.0  # The passes that follow a join end within this time.
IDLE_SECONDS = 300.0  # The timers run a whole number of times.
GOAL_PERCENT = 1.0
EARLIER = f"keel {sources.RELEASE_0_2.version}"


def measure(current: Lab, earlier: Lab) -> Row:
    """Measure two meshes whose members have joined."""
    time.sleep(SETTLE_SECONDS)
    before = [used(current), used(earlier)]
    time.sleep(IDLE_SECONDS)
    ours = 100 * (used(current) - before[0]) / IDLE_SECONDS
    theirs = 100 * (used(earlier) - before[1]) / IDLE_SECONDS
    return Row(
        what="CPU time of an idle member without etcd, with direct paths (% of a core)",
        keel=f"{ours:.2f}",
        beside=f"{EARLIER}: {theirs:.2f}",
        goal=rows.at_most([ours - theirs], GOAL_PERCENT, f" % of a core more than {EARLIER}"),
    )


def used(lab: Lab) -> float:
    """Return the mean CPU seconds of the appliances since their boot."""
    return statistics.mean(lab.machine(name).cpu_seconds() for name in lab.state().members)
