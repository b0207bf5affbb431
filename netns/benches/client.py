"""Times restores and the Python client, each beside its peer."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from netns import inside
from netns.benches import keys, rows
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name, Quality
from netns.scenario import SHORT, STANDARD
from netns.steps import etcdcluster
from netns.steps.leaders import leader_of

PROGRAMS = Path(inside.__file__).parent
PREFIX = "/app/key-"
LEASED_KEYS, LEASED_SECONDS = 10_000, 120.0
BULK_KEYS, VALUE_BYTES = 72_000, 1360
SPEEDUP = 2.0
LINKS = {"10 ms": SHORT, "250 ms": STANDARD}
CALLS = {SHORT: 300, STANDARD: 15}
SETTLE_SECONDS = 15.0
"""BBR sends too little for some seconds after the round trip has grown."""


class Cluster:
    """Three members with an empty etcd. Keys are prepared and deleted over the fast link."""

    def __init__(self, lab: Lab, names: Sequence[Name]) -> None:
        self.lab = lab
        self.names = names
        self.leader = leader_of(lab, names)
        self.follower = next(name for name in names if name != self.leader)

    def use(self, link: Quality) -> None:
        for name in self.names:
            self.lab.set_link(name, link)
        time.sleep(0.0 if link == SHORT else SETTLE_SECONDS)

    def run(self, name: Name, program: str, *arguments: object) -> str:
        argv = ["python3", "-", *map(str, arguments)]
        text = (PROGRAMS / program).read_text()
        return self.lab.exec(name, argv, input=text, timeout=keys.SECONDS).stdout

    def snapshot(self, name: Name) -> str:
        """Take a snapshot, and return a path at which no pruning deletes it."""
        taken = self.lab.exec(name, ["keel", "mesh", "etcd", "backup", "now", "--json"])
        self.lab.exec(name, ["cp", json.loads(taken.stdout)["path"], "/root/snapshot.db"])
        return "/root/snapshot.db"

    def restore(self, name: Name, file: str, count: int, *options: str) -> float:
        argv = ["keel", "mesh", "etcd", "restore", file, "--yes", *options]
        seconds = keys.timed(self.lab, name, argv)
        found = etcdcluster.query(self.lab, name, "get", PREFIX, "--prefix", "--limit=1")["count"]
        if found != count:
            raise ValueError(f"the restore has left {found} of {count} keys")
        return seconds

    def empty(self) -> None:
        """Delete all keys, their leases and their history."""
        self.use(SHORT)
        lab, leader = self.lab, self.leader
        deleted = etcdcluster.query(lab, leader, "del", "", "--from-key")
        self.run(leader, "revoke_leases.py")
        revision = str(deleted["header"]["revision"])
        etcdcluster.etcdctl(lab, leader, "compact", "--physical", revision, check=False)
        for name in self.names:
            etcdcluster.etcdctl(lab, name, "defrag")


def measure(
    lab: Lab, names: Sequence[Name], rounds: int, out: Callable[[str], None]
) -> Iterator[Row]:
    cluster = Cluster(lab, names)
    for part in (calls, leased, bulk):
        for row in part(cluster, rounds):
            out(str(row))
            yield row
        cluster.empty()


def calls(cluster: Cluster, rounds: int) -> Iterator[Row]:
    """A program on a follower calls the leader."""
    address = etcdcluster.address(cluster.lab, cluster.leader)
    for link, index, what in ((SHORT, 0, "CPU time"), (STANDARD, 1, "duration at 250 ms")):
        cluster.use(link)
        runs = [
            json.loads(cluster.run(cluster.follower, "client_calls.py", address, CALLS[link]))
            for _ in range(rounds)
        ]
        for call in ("put", "get"):
            ours, theirs = (
                [run[f"{who} {call}"][index] for run in runs] for who in ("keel", "etcd3gw")
            )
            yield Row(
                what=f"`{call}` of the Python client, {what} (ms)",
                keel=rows.summary(ours, 2),
                beside=f"etcd3gw {rows.summary(theirs, 2)}",
                goal=rows.median_ratio(ours, theirs, 1.0) if link == SHORT else "",
            )


def leased(cluster: Cluster, rounds: int) -> Iterator[Row]:
    """The restore runs on a follower, where each write takes two round trips."""
    name = cluster.follower
    took: dict[bool, list[float]] = {True: [], False: []}
    for has_leases, seconds in took.items():
        if has_leases:
            cluster.run(name, "fill_leases.py", PREFIX, LEASED_KEYS)
        else:
            keys.fill(cluster.lab, name, PREFIX, 0, LEASED_KEYS, keys.VALUE_BYTES)
        file = cluster.snapshot(name)
        for _ in range(rounds):
            cluster.empty()
            cluster.use(STANDARD)
            seconds.append(cluster.restore(name, file, LEASED_KEYS, "--leased-keys"))
        cluster.empty()
    yield Row(
        what=f"a restore of {LEASED_KEYS:,} keys with a lease each, round trip 250 ms (s)",
        keel=rows.summary(took[True], 1),
        beside=f"without leases {rows.summary(took[False], 1)}",
        goal=rows.at_most(took[True], LEASED_SECONDS, " s"),
    )


def bulk(cluster: Cluster, rounds: int) -> Iterator[Row]:
    """Both run on the leader, which suits the script best."""
    name = cluster.leader
    keys.fill(cluster.lab, name, PREFIX, 0, BULK_KEYS, VALUE_BYTES)
    file = cluster.snapshot(name)
    for round_trip, link in LINKS.items():
        ours, theirs = [], []
        for _ in range(rounds):
            cluster.empty()
            cluster.use(link)
            ours.append(cluster.restore(name, file, BULK_KEYS))
            cluster.empty()
            cluster.use(link)
            begun = time.monotonic()
            keys.fill(cluster.lab, name, PREFIX, 0, BULK_KEYS, VALUE_BYTES)
            theirs.append(time.monotonic() - begun)
        yield Row(
            what=f"a restore of 99 MB in {BULK_KEYS:,} keys, round trip {round_trip} (s)",
            keel=rows.summary(ours, 1),
            beside=f"a plain script {rows.summary(theirs, 1)}",
            goal=rows.median_ratio(ours, theirs, 1 / SPEEDUP),
        )
