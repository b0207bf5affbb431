"""Measures a voter's idle traffic, with keel and then with bare etcd.

Both clusters run on the same appliances. The traffic is counted on the underlay, so it includes
WireGuard's headers.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from netns.benches import bare, rows
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps import etcdcluster
from netns.steps.tunnels import Counter

T = TypeVar("T")

SETTLE_SECONDS = 45.0  # The passes that follow a join end within this time.
MONTH_SECONDS = 30 * 86400
RATIO = 1.1
NEW_CONNECTION = "tcp dport 2380 tcp flags == syn"


@dataclass(frozen=True, slots=True, kw_only=True)
class Traffic:
    """The mean of the voters."""

    gigabytes: float  # sent and received in a month
    connections: float  # accepted on etcd's peer port in a second


def traffic(lab: Lab, names: Sequence[Name], seconds: float) -> list[Row]:
    counters = [Counter(lab, name, "connections", NEW_CONNECTION) for name in names]

    def totals() -> tuple[float, int, int]:
        carried = sum(direction.carried_bytes for direction in lab.counters().values())
        return time.monotonic(), carried, sum(counter.packets() for counter in counters)

    def measure(_unit: str) -> Traffic:
        time.sleep(SETTLE_SECONDS)
        before = totals()
        time.sleep(seconds)
        took, carried, opened = (new - old for new, old in zip(totals(), before, strict=True))
        # Each byte counts for its sender and for its receiver.
        monthly = 2 * carried / took * MONTH_SECONDS / 1e9
        return Traffic(gigabytes=monthly / len(names), connections=opened / took / len(names))

    ours, theirs = with_both(lab, names, measure)
    return [
        Row(
            what=f"traffic of an idle voter of {len(names)}, from {seconds:.0f} s (GB a month)",
            keel=f"{ours.gigabytes:.1f}",
            beside=f"bare etcd {theirs.gigabytes:.1f}",
            goal=rows.ratios([ours.gigabytes], [theirs.gigabytes], RATIO),
        ),
        Row(
            what="new connections to a voter's port 2380 (per second)",
            keel=f"{ours.connections:.2f}",
            beside=f"bare etcd {theirs.connections:.2f}",
        ),
    ]


def with_both(lab: Lab, names: Sequence[Name], measure: Callable[[str], T]) -> tuple[T, T]:
    """Measure keel's cluster, and then replace it with bare etcd. `measure` gets etcd's unit."""
    ours = measure("etcd.service")
    bare.install(lab, names, "bare")
    bare.without_keel(lab, names)
    for name in names:
        lab.exec(name, ["rm", "-r", "/var/lib/keel-etcd/data"])  # The disks are in memory.
        lab.exec(name, bare.START)
    etcdcluster.wait_for_voters(lab, names)
    return ours, measure(f"{bare.UNIT}.service")
