"""Puts load on an etcd cluster, and watches a new member copy the database."""

from __future__ import annotations

import json
import os
import re
import statistics
import time
from dataclasses import dataclass
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed
from netns.steps import etcdcluster

CLIENTS = Path(inside.__file__).parent / "parallel_writes.py"
FILL = Path(inside.__file__).parent / "fill_keys.py"
FILL_VALUE_BYTES = 500_000
LOG_ENTRIES = 3600
"""After this many writes, keel's etcd has dropped the start of its log."""
POLL_SECONDS = 0.05


@dataclass(frozen=True, slots=True, kw_only=True)
class Writes:
    """What the clients of one run have seen."""

    per_second: float
    median_ms: float
    p99_ms: float
    failed: int

    def __str__(self) -> str:
        return (
            f"{self.per_second:.1f} writes a second, median {self.median_ms:.0f} ms, "
            f"p99 {self.p99_ms:.0f} ms, {self.failed} failed"
        )


def write(
    lab: Lab, name: Name, *, clients: int, size: int, count: int = 10**9, seconds: int = 10**9
) -> Writes:
    """Write values of `size` bytes through a member, until `count` or `seconds` is reached."""
    argv = ["python3", "-", *map(str, (clients, size, count, seconds))]
    found = json.loads(lab.exec(name, argv, input=CLIENTS.read_text()).stdout)
    ms = sorted(1000 * one for one in found["took"])
    return Writes(
        per_second=len(ms) / found["seconds"],
        median_ms=statistics.median(ms),
        p99_ms=ms[len(ms) * 99 // 100],
        failed=len(found["failures"]),
    )


def fill(lab: Lab, name: Name, size: int, entries: int = LOG_ENTRIES) -> None:
    """Grow the database to at least `size` bytes, and the log until a new member needs a copy."""
    write(lab, name, clients=32, size=1, count=entries)
    used = etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]["dbSizeInUse"]
    values = max(0, size - used) // FILL_VALUE_BYTES + 1
    argv = ["python3", "-", "fill-", "0", str(values), str(FILL_VALUE_BYTES)]
    lab.exec(name, argv, input=FILL.read_text())


def algorithms(lab: Lab, name: Name) -> str:
    """Return the congestion control of a member's connections to other members' etcd."""
    argv = ["ss", "-Hti", "state", "established", "sport = :2380 or dport = :2380"]
    found = re.findall(r"\s(bbr|cubic|reno)\s", lab.exec(name, argv).stdout)
    return " and ".join(sorted(set(found)))


class Copy:
    """A copy of at least `size` bytes, seen as the file in which the new member receives it."""

    def __init__(self, lab: Lab, name: Name, data_directory: str, size: int) -> None:
        """Wait until the copy begins."""
        directory = lab.machine(name).disk / "root" / data_directory.lstrip("/") / "member/snap"
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not (files := list(directory.glob("tmp*"))):
            if time.monotonic() > deadline:
                raise TimeoutError(f"timed out waiting for {name} to copy the database")
            time.sleep(POLL_SECONDS)
        self._path = files[0]
        self._size = size

    def rate(self, seconds: float) -> float:
        """Return the kB/s from now until the copy ends, or for `seconds` if it takes longer."""
        begun = time.monotonic()
        with self._path.open("rb") as file:
            before = file.seek(0, os.SEEK_END)
            while (is_running := self._path.exists()) and time.monotonic() < begun + seconds:
                time.sleep(POLL_SECONDS)
            received = file.seek(0, os.SEEK_END)
        if not is_running and received < self._size:
            raise Failed(f"the copy broke off after {received} of {self._size} bytes")
        return (received - before) / (time.monotonic() - begun) / 1000
