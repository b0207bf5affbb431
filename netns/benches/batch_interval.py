"""Compares keel's interval between etcd's commits to its database file with etcd's default.

Each run has a new cluster on real disks, because a longer interval makes each commit larger. It has
keel's routes and settings, apart from the interval.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from functools import partial

from netns.benches import bare, footprint, load, rows
from netns.benches.congestion import VOTERS, set_links
from netns.benches.cuts import Say, leader_of
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.scenario import SHORT, STANDARD
from netns.steps import mesh

INTERVAL = "ETCD_BACKEND_BATCH_INTERVAL"
ETCDS_DEFAULT = "100ms"
LOADS = {
    "fast link, 8 clients, 1 kB": (SHORT, partial(load.write, clients=8, size=1000, seconds=10)),
    "fast link, 4 clients, 300 values of 500 kB": (
        SHORT,
        partial(load.write, clients=4, size=500_000, count=300),
    ),
    "slow link, 8 clients, 1 kB": (STANDARD, partial(load.write, clients=8, size=1000, seconds=20)),
}
FIGURES = ("writes a second", "median (ms)", "99th percentile (ms)", "peak memory (MiB)")


def measure(lab: Lab, rounds: int, out: Say) -> Iterator[Row]:
    lab.up(members=len(VOTERS), link=SHORT)
    for name in VOTERS:
        lab.use_real_disk(name)
    lab.start(*VOTERS)
    mesh.join_all(lab, VOTERS)
    out(lab.describe())
    shown = lab.exec(VOTERS[0], ["systemctl", "show", "-P", "Environment", "etcd.service"]).stdout
    pairs = (word.split("=", 1) for word in shown.split())
    environment = {key: value for key, value in pairs if key in (INTERVAL, "GOGC")}
    ours = environment[INTERVAL]
    bare.install(lab, VOTERS, "bare")
    for label, (link, write) in LOADS.items():
        found: dict[str, list[tuple[float, ...]]] = {ours: [], ETCDS_DEFAULT: []}
        for interval in (ours, ETCDS_DEFAULT) * rounds:
            set_links(lab, SHORT)
            bare.new_cluster(lab, VOTERS, environment | {INTERVAL: interval})
            set_links(lab, link)
            writes = write(lab, leader_of(lab, VOTERS))
            peak = footprint.peak_mebibytes(lab, VOTERS, f"{bare.UNIT}.service")
            found[interval].append((writes.per_second, writes.median_ms, writes.p99_ms, peak))
            out(f"{label}, {interval}: {writes}, {peak:.0f} MiB, load {os.getloadavg()[0]:.1f}")
        algorithm = load.algorithms(lab, VOTERS[0])
        for index, figure in enumerate(FIGURES):
            keel, beside = (
                f"{interval}: {rows.summary([run[index] for run in runs], 0)}"
                for interval, runs in found.items()
            )
            yield Row(what=f"{label}, {algorithm}: {figure}", keel=keel, beside=beside)
