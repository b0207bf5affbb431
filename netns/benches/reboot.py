"""Measures how long writes through the other members pause during a planned reboot of the leader.

A client on each of the other members starts 20 writes per second (netns/inside/steady_writes.py).
The pause is the longest time between two acknowledgments that any client saw.

A second row measures how long the cluster waits for a voter that boots while another is off.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from netns import inside
from netns.benches import rows
from netns.benches.cuts import SETTLE_SECONDS, Say, leader_of
from netns.benches.rows import Row
from netns.machines.lab import BOOT_SECONDS, Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, node
from netns.scenario import Failed, ping
from netns.steps import etcdcluster

GOAL_ROUND_TRIPS = 4.0
CLIENT = Path(inside.__file__).parent / "steady_writes.py"
START_CLIENT = f'{etcdcluster.ENV}exec python3 -c "$1" "$ETCDCTL_CACERT" "$ETCDCTL_CERT" reboot-'
MARGIN_SECONDS = 2.0
"""The clients write for this long before the reboot, and after the cluster has recovered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """The pause during one reboot. `failed` counts the writes without an acknowledgment."""

    seconds: float
    failed: int


def measure(lab: Lab, names: Sequence[Name], rounds: int, out: Say) -> Row:
    """Reboot the current leader once in each round."""
    target = node(names[1], lab.state().family).hosts[0]
    round_trip = statistics.median(ping(lab, names[0], str(target), 40).times_ms) / 1000
    pauses = []
    for _ in range(rounds):
        leader = leader_of(lab, names)
        pause = reboot(lab, leader, [name for name in names if name != leader])
        out(f"{leader} rebooted: a pause of {pause.seconds:.2f} s, {pause.failed} writes failed")
        pauses.append(pause.seconds)
        etcdcluster.wait_for_voters(lab, names)
        time.sleep(SETTLE_SECONDS)
    trips = [seconds / round_trip for seconds in pauses]
    return Row(
        what="`systemctl reboot` on the leader: the longest pause in writes (s)",
        keel=f"{rows.listed(pauses)}, or {rows.listed(trips, 1)} round trips",
        beside=f"one round trip {round_trip:.3f}",
        goal=rows.at_most(trips, GOAL_ROUND_TRIPS, " round trips"),
    )


def measure_beside_dead(lab: Lab, names: Sequence[Name], rounds: int, out: Say) -> Row:
    """Switch one of three voters off, and reboot another once in each round."""
    survivor, rebooted, dead = names
    write_past_snapshot(lab, survivor)
    lab.kill(dead)
    waits, guards = [], []
    for _ in range(rounds):
        time.sleep(SETTLE_SECONDS)
        waits.append(restore_quorum(lab, rebooted, survivor))
        guards.append(guard_seconds(lab, rebooted))
        out(f"{rebooted} rebooted while {dead} is off: the first write after {waits[-1]:.1f} s")
    return Row(
        what="one of three voters is off, and another reboots: from the boot to a write (s)",
        keel=f"{rows.listed(waits, 1)}, of which {rows.listed(guards, 1)} in the start guard",
    )


def write_past_snapshot(lab: Lab, name: Name) -> None:
    """After its first snapshot, etcd contacts every member at its start."""
    client = start_client(lab, name)

    def has_snapshot() -> bool:
        return "saved snapshot" in lab.journal(name, "-u", "etcd", "-o", "cat")

    lab.wait(has_snapshot, PATIENCE_SECONDS, "etcd's first snapshot")
    client.communicate(timeout=PATIENCE_SECONDS)


def guard_seconds(lab: Lab, name: Name) -> float:
    """Return how long the last start of etcd.service took until systemd started etcd itself."""
    show = ["systemctl", "show", "etcd", "--value", "--property"]
    begun = int(lab.exec(name, [*show, "InactiveExitTimestampMonotonic"]).stdout)
    ended = int(lab.exec(name, [*show, "ExecMainStartTimestampMonotonic"]).stdout)
    return (ended - begun) / 1e6


def restore_quorum(lab: Lab, rebooted: Name, survivor: Name) -> float:
    """Reboot a voter that the quorum needs. Return the time from its boot to the first write."""
    client = start_client(lab, survivor)
    lab.exec(rebooted, ["systemctl", "reboot"], check=False)
    lab.wait(lambda: not lab.running(rebooted), BOOT_SECONDS, f"{rebooted} to shut down")
    now = lab.exec(survivor, ["python3", "-c", "import time; print(time.monotonic())"])
    booted = float(now.stdout)  # by the client's clock
    lab.start(rebooted)
    etcdcluster.wait_for_write(lab, survivor, "rebooted", rebooted, PATIENCE_SECONDS)
    time.sleep(MARGIN_SECONDS)
    seen = json.loads(client.communicate(timeout=PATIENCE_SECONDS)[0])
    return min(float(at) for at in seen["acknowledged"] if at > booted) - booted


def reboot(lab: Lab, leader: Name, others: Sequence[Name]) -> Pause:
    """Run `systemctl reboot` on the leader while clients write through the other members."""
    clients = [start_client(lab, name) for name in others]
    time.sleep(MARGIN_SECONDS)
    lab.exec(leader, ["systemctl", "reboot"], check=False)
    lab.wait(lambda: not lab.running(leader), BOOT_SECONDS, f"{leader} to shut down")
    for name in others:
        etcdcluster.wait_for_write(lab, name, "rebooted", leader, PATIENCE_SECONDS)
    time.sleep(MARGIN_SECONDS)
    seen = [json.loads(client.communicate(timeout=PATIENCE_SECONDS)[0]) for client in clients]
    lab.start(leader)  # An appliance that reboots itself stays off.
    gaps = (late - early for one in seen for early, late in pairwise(sorted(one["acknowledged"])))
    return Pause(seconds=max(gaps), failed=sum(one["failed"] for one in seen))


def start_client(lab: Lab, name: Name) -> subprocess.Popen[str]:
    """Start a client, and return it once its first write has been acknowledged."""
    etcdcluster.wait_for_write(lab, name, "rebooted", "not yet", PATIENCE_SECONDS)
    client = lab.popen(name, ["sh", "-c", START_CLIENT, "writes", CLIENT.read_text()])
    assert client.stdout
    if not client.stdout.readline():
        raise Failed(f"the client on {name} exited: {client.communicate()[1]}")
    return client
