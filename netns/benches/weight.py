"""Measures the CPU time and the memory of the signer of an idle mesh with etcd."""

from __future__ import annotations

import json
import statistics
from pathlib import Path

from netns import inside
from netns.benches import rows
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import names

(SIGNER,) = names(1)
STOPWATCH = Path(inside.__file__).parent / "stopwatch.py"
COMMANDS = ("keel mesh status", "keel mesh sync", "keel mesh etcd tend")
SERVICES = ("keel-channel.service", "keel-passes.service")
TIMERS = ("keel-mesh-sync.timer", "keel-mesh-etcd.timer", "keel-mesh-etcd-fast.timer")
TURNS = 9
CPU_SECONDS, MEGABYTES = 0.3, 45.0
MEMORY = "ps -o rss= -p $(systemctl show -P MainPID $1) || echo 0"


def measure(lab: Lab) -> list[Row]:
    """Stop the timers first, because a command exits early while a timer's run holds its lock."""
    memory = memory_row(lab)
    lab.exec(SIGNER, ["systemctl", "stop", *TIMERS])
    argv = ["python3", "-", str(TURNS), *COMMANDS]
    found = json.loads(lab.exec(SIGNER, argv, input=STOPWATCH.read_text()).stdout)
    cpu = {command: statistics.median(used for _, used in found[command]) for command in COMMANDS}
    return [*(cpu_row(command, seconds) for command, seconds in cpu.items()), memory]


def cpu_row(command: str, seconds: float) -> Row:
    return Row(
        what=f"CPU time of an idle `{command}`, with its children (median, s)",
        keel=f"{seconds:.2f}",
        goal=rows.at_most([seconds], CPU_SECONDS, " s"),
    )


def memory_row(lab: Lab) -> Row:
    """keel-passes.service exits when it has been idle for some minutes, and then counts as 0."""
    megabytes = [
        int(lab.exec(SIGNER, ["sh", "-c", MEMORY, "sh", unit]).stdout) / 1024 for unit in SERVICES
    ]
    return Row(
        what="memory of keel-channel.service + keel-passes.service (MB)",
        keel=" + ".join(f"{one:.0f}" for one in megabytes),
        goal=rows.at_most(megabytes[:1], MEGABYTES, " MB"),
    )
