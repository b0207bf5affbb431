"""What keel weighs while nothing happens, beside the last release: CPU of `keel mesh status` and of
passes, and the memory of its services.

Each release has a mesh of its own, as they write etcd's settings differently; they run by turns
(A B A B ...), on the signer.
"""

from __future__ import annotations

import json
import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path

from netns import inside
from netns.benches import rows
from netns.benches.rows import Row
from netns.lab import Lab
from netns.topology import names

(SIGNER,) = names(1)
STOPWATCH = Path(inside.__file__).parent / "stopwatch.py"
COMMANDS = ("keel mesh status", "keel mesh sync", "keel mesh etcd tend")
SERVICES = ("keel-channel.service", "keel-passes.service")
TIMERS = ("keel-mesh-sync.timer", "keel-mesh-etcd.timer", "keel-mesh-etcd-fast.timer")
TURNS = 9
CPU_SECONDS, MEGABYTES = 0.3, 45.0
MEMORY = "ps -o rss= -p $(systemctl show -P MainPID $1) || echo 0"

Cpu = Mapping[str, Sequence[float]]
"""Seconds by command, one a turn."""


def measure(today: Lab, before: Lab) -> list[Row]:
    """Both meshes have their etcd cluster. Their timers are stopped: a pass beside another ends at
    once."""
    labs = (today, before)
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
    """A unit's resident memory in megabytes; 0 when it does not run."""
    return int(lab.exec(SIGNER, ["sh", "-c", MEMORY, "sh", unit]).stdout) / 1024


def cpu_rows(ours: Cpu, theirs: Cpu) -> list[Row]:
    return [
        Row(
            what=f"`{command}`, nothing to do, median s of CPU",
            keel=f"{statistics.median(ours[command]):.2f}",
            beside=f"last release {statistics.median(theirs[command]):.2f}",
            goal=rows.at_most([statistics.median(ours[command])], CPU_SECONDS, " s"),
        )
        for command in COMMANDS
    ]


def memory_row(ours: Sequence[float], theirs: Sequence[float]) -> Row:
    """The passes' process ends some minutes after what it was started for."""
    return Row(
        what="memory of the channel, and of the passes' process while there is one, MB",
        keel=" + ".join(f"{one:.0f}" for one in ours),
        beside=f"last release {' + '.join(f'{one:.0f}' for one in theirs)}",
        goal=rows.at_most(ours[:1], MEGABYTES, " MB"),
    )
