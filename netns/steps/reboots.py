"""Reboots a voter while clients write through other members.

Each client starts 20 writes per second (netns/inside/steady_writes.py).
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from netns import inside
from netns.machines.lab import BOOT_SECONDS, Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed
from netns.steps import etcdcluster

CLIENT = Path(inside.__file__).parent / "steady_writes.py"
START_CLIENT = f'{etcdcluster.ENV}exec python3 -c "$1" "$ETCDCTL_CACERT" "$ETCDCTL_CERT" reboot-'
MARGIN_SECONDS = 2.0
"""The clients write for this long before the reboot, and after the cluster has recovered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """The pause during one reboot. `failed` counts the writes without an acknowledgment."""

    seconds: float
    failed: int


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


def power_cut(lab: Lab, returning: Sequence[Name], unit: str = "etcd") -> float:
    """Cut the power of all voters, and boot these. Return the time until each etcd serves."""
    lab.kill(*lab.state().members)
    booted = time.time()
    lab.start(*returning)

    def serves_since(name: Name) -> float:
        lines = lab.journal(name, "-u", unit, "-o", "short-unix").splitlines()
        times = (float(line.split()[0]) for line in lines if "ready to serve client" in line)
        return min((at for at in times if at > booted), default=0.0)

    lab.wait(lambda: all(map(serves_since, returning)), PATIENCE_SECONDS, "etcd to serve")
    return max(map(serves_since, returning)) - booted


def write_past_snapshot(lab: Lab, name: Name, unit: str = "etcd") -> None:
    """After its first snapshot, etcd contacts every member at its start."""
    client = start_client(lab, name)

    def has_snapshot() -> bool:
        return "saved snapshot" in lab.journal(name, "-u", unit, "-o", "cat")

    lab.wait(has_snapshot, PATIENCE_SECONDS, "etcd's first snapshot")
    client.communicate(timeout=PATIENCE_SECONDS)


def start_client(lab: Lab, name: Name) -> subprocess.Popen[str]:
    """Start a client, and return it once its first write has been acknowledged."""
    etcdcluster.wait_for_write(lab, name, "rebooted", "not yet", PATIENCE_SECONDS)
    client = lab.popen(name, ["sh", "-c", START_CLIENT, "writes", CLIENT.read_text()])
    assert client.stdout
    if not client.stdout.readline():
        raise Failed(f"the client on {name} exited: {client.communicate()[1]}")
    return client
