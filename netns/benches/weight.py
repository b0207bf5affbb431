"""Compares the CPU time and the memory of an idle member with those of the previous release.

Each release has a separate mesh, because the releases write etcd's settings differently. The
commands run on the signer, and the releases alternate (A B A B ...).
"""

from __future__ import annotations

import json
import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path

from netns import inside
from netns.benches import rows
from netns.benches.rows import Row
from netns.images import sources
from netns.machines.lab import Lab
from netns.network.topology import names

(SIGNER,) = names(1)
STOPWATCH = Path(inside.__file__).parent / "stopwatch.py"
COMMANDS = ("keel mesh status", "keel mesh sync", "keel mesh etcd tend")
SERVICES = ("keel-channel.service", "keel-passes.service")
TIMERS = ("keel-mesh-sync.timer", "keel-mesh-etcd.timer", "keel-mesh-etcd-fast.timer")
PREVIOUS = f"keel {sources.PREVIOUS.version}"
TURNS = 9
CPU_SECONDS, MEGABYTES = 0.3, 45.0
MEMORY = "ps -o rss= -p $(systemctl show -P MainPID $1) || echo 0"

Cpu = Mapping[str, Sequence[float]]
"""The CPU seconds of each command, with one value per turn."""


def measure(current: Lab, previous: Lab) -> list[Row]:
    """Measure two meshes that have an etcd cluster.

    The timers are stopped first, because a command exits early while a timer's run holds its lock.
    """
    labs = (current, previous)
    memory = [[resident(lab, unit) for unit in SERVICES] for lab in labs]
    for lab in labs:
        lab.exec(SIGNER, ["systemctl", "stop", *TIMERS])
    turns = [[cpu(lab) for lab in labs] for _ in range(TURNS)]
    ours, theirs = (
        {command: [turn[which][command] for turn in turns] for command in COMMANDS}
        for which in range(2)
    )
    return [*cpu_rows(ours, theirs), memory_row(*memory)]


def cpu(lab: Lab) -> dict[str, float]:
    """The CPU seconds of one run of each command, including its children."""
    argv = ["python3", "-", "1", *COMMANDS]
    found = json.loads(lab.exec(SIGNER, argv, input=STOPWATCH.read_text()).stdout)
    return {command: seconds for command, ((_, seconds),) in found.items()}


def resident(lab: Lab, unit: str) -> float:
    """Return a unit's resident memory in megabytes, or 0 if the unit is not running."""
    return int(lab.exec(SIGNER, ["sh", "-c", MEMORY, "sh", unit]).stdout) / 1024


def cpu_rows(ours: Cpu, theirs: Cpu) -> list[Row]:
    return [
        Row(
            what=f"CPU time of an idle `{command}` (median, s)",
            keel=f"{statistics.median(ours[command]):.2f}",
            beside=f"{PREVIOUS}: {statistics.median(theirs[command]):.2f}",
            goal=rows.at_most([statistics.median(ours[command])], CPU_SECONDS, " s"),
        )
        for command in COMMANDS
    ]


def memory_row(ours: Sequence[float], theirs: Sequence[float]) -> Row:
    """keel-passes.service exits when it has been idle for some minutes, and then counts as 0."""
    return Row(
        what="memory of keel-channel.service + keel-passes.service (MB)",
        keel=" + ".join(f"{one:.0f}" for one in ours),
        beside=f"{PREVIOUS}: {' + '.join(f'{one:.0f}' for one in theirs)}",
        goal=rows.at_most(ours[:1], MEGABYTES, " MB"),
    )
