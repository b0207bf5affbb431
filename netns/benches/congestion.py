"""Measures what BBR gains on the slow link, and what it costs on a narrow uplink.

Each round boots four appliances. keel's cluster runs on three of them, and the fourth joins it.
Then a new cluster of bare etcd does the same for each reference, with that algorithm on the routes.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from typing import TypeVar

from netns.benches import bare, load, relay, rows
from netns.benches.cuts import Say
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.router import Router
from netns.network.topology import Family, Name, Nat, Quality, names, parse_quality
from netns.scenario import SHORT, STANDARD, Failed, measure_link
from netns.steps import etcdcluster, mesh, rekeying
from netns.steps.leaders import leader_of

T = TypeVar("T")

A, B, C, D = EVERYONE = names(4)
VOTERS = (A, B, C)
KEEL, CUBIC, BBR = "keel", "bare etcd with cubic", "bare etcd with bbr"
REFERENCES = {CUBIC: "cubic", BBR: "bbr"}
KEEL_DATA = "/var/lib/keel-etcd/data"
DATABASE_BYTES = 30_000_000
COPY_SECONDS, WRITE_SECONDS = 40, 20
SETTLE_SECONDS = 15
"""BBR keeps the fast link's round trip for ten seconds, and sends too little until then."""
COPY_GOAL, WRITES_GOAL = 15, 5
LONG_LINK = parse_quality("125ms,0ms,0%")
UPLINK_BYTES, UPLINK_BUFFER_SECONDS = 250_000, 0.05
UPLINK_SECONDS = 30

StartCopy = Callable[[], load.Copy]


@dataclass(frozen=True, slots=True, kw_only=True)
class Gain:
    """One cluster on the slow link."""

    writes: load.Writes
    copy_rate: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """One cluster whose leader sends a copy over a narrow uplink. Rates are in kB/s."""

    copy_rate: float
    writes: load.Writes
    download_alone: float
    download_beside: float
    elections: int


def gains(lab: Lab, rounds: int, out: Say) -> list[Row]:
    """Compare the writes of many clients and a new member's copy on the slow link."""

    def trial(start_copy: StartCopy) -> Gain:
        leader = leader_of(lab, VOTERS)
        set_links(lab, STANDARD)
        out(f"link {STANDARD}: {measure_link(lab, VOTERS)}")
        time.sleep(SETTLE_SECONDS)
        writes = load.write(lab, leader, clients=32, size=10_000, seconds=WRITE_SECONDS)
        set_links(lab, SHORT)
        load.fill(lab, leader, DATABASE_BYTES)
        set_links(lab, STANDARD)
        return Gain(writes=writes, copy_rate=start_copy().rate(COPY_SECONDS))

    found = in_turns(lab, partial(lab.up, members=4), trial, (CUBIC, BBR), rounds, out)
    copy = f"a new member's copy of {DATABASE_BYTES // 10**6} MB, for up to {COPY_SECONDS} s (kB/s)"
    return [
        compared(copy, found, lambda one: one.copy_rate, goal=COPY_GOAL),
        compared(
            "writes of 10 kB a second, by 32 clients",
            found,
            lambda one: one.writes.per_second,
            digits=1,
            goal=WRITES_GOAL,
        ),
        compared("their median latency (ms)", found, lambda one: one.writes.median_ms),
        compared("those that failed", found, lambda one: one.writes.failed),
    ]


def costs(lab: Lab, rounds: int, out: Say) -> list[Row]:
    """The leader b sends a copy through a router, whose one queue also holds b's heartbeats.

    A client writes during the first half. During the second half, c downloads from b with CUBIC,
    outside the mesh.
    """

    def download() -> float:
        argv = ["iperf3", "--client", lab.address(C), "--port", relay.IPERF_PORT, "--json"]
        argv += ["--congestion", "cubic", "--time", str(UPLINK_SECONDS)]
        relay.restart_iperf(lab)
        received = json.loads(lab.exec(B, argv).stdout)["end"]["sum_received"]
        return float(received["bits_per_second"] / 8000)

    def trial(start_copy: StartCopy) -> Cost:
        status = etcdcluster.query(lab, B, "endpoint", "status")[0]["Status"]
        successor = f"{status['header']['member_id']:x}"
        etcdcluster.etcdctl(lab, leader_of(lab, VOTERS), "move-leader", successor)
        load.fill(lab, B, DATABASE_BYTES)
        set_links(lab, LONG_LINK)
        router = Router(node=lab.machine(B).node, anchor_pid=lab.state().anchor_pid)
        with router.narrow_uplink(UPLINK_BYTES, UPLINK_BUFFER_SECONDS):
            alone = download()
            _, first_term = rekeying.leadership(lab, A)
            copy = start_copy()
            with ThreadPoolExecutor() as pool:
                rate = pool.submit(copy.rate, UPLINK_SECONDS)
                writes = load.write(lab, B, clients=1, size=100, seconds=UPLINK_SECONDS)
            with ThreadPoolExecutor() as pool:
                continues = pool.submit(copy.rate, UPLINK_SECONDS)
                beside = download()
            continues.result()
            elections = rekeying.leadership(lab, A)[1] - first_term
        return Cost(
            copy_rate=rate.result(),
            writes=writes,
            download_alone=alone,
            download_beside=beside,
            elections=elections,
        )

    def up(*, link: Quality, seed: int) -> None:
        nat = {B: Nat.ONE_TO_ONE}
        lab.up(members=4, link=link, seed=seed, family=Family.IPV4, base="nebula", nat=nat)
        relay.start_iperf(lab)

    found = in_turns(lab, up, trial, (CUBIC,), rounds, out)
    uplink = f"{UPLINK_BYTES // 1000} kB/s with a buffer of {1000 * UPLINK_BUFFER_SECONDS:g} ms"
    elections = compared("elections during that copy", found, lambda one: one.elections)
    return [
        compared(f"a copy over an uplink of {uplink} (kB/s)", found, lambda one: one.copy_rate),
        replace(elections, goal=rows.at_most([one.elections for one in found[KEEL]], 0, "")),
        compared("a small write during it, median (ms)", found, lambda one: one.writes.median_ms),
        compared("the same, 99th percentile (ms)", found, lambda one: one.writes.p99_ms),
        compared("a CUBIC download alone on it (kB/s)", found, lambda one: one.download_alone),
        compared("that download beside the copy (kB/s)", found, lambda one: one.download_beside),
    ]


def in_turns(
    lab: Lab,
    up: Callable[..., None],
    trial: Callable[[StartCopy], T],
    references: Sequence[str],
    rounds: int,
    out: Say,
) -> dict[str, list[T]]:
    """Run the trial on keel's cluster and on each reference. It starts on the fast link."""
    found: dict[str, list[T]] = {side: [] for side in (KEEL, *references)}

    def run(side: str, algorithm: str, start_copy: StartCopy) -> None:
        if (used := load.algorithms(lab, A)) != algorithm:
            raise Failed(f"{side} uses {used} instead of {algorithm}")
        found[side].append(trial(start_copy))
        out(f"{side}: {found[side][-1]}, load {os.getloadavg()[0]:.1f}")
        set_links(lab, SHORT)

    for number in range(rounds):
        lab.down()
        up(link=SHORT, seed=number + 1)
        out(lab.describe())
        mesh.join_all(lab, VOTERS)
        with ThreadPoolExecutor() as pool:
            run(KEEL, "bbr", partial(keel_copy, lab, pool))
        bare.install(lab, EVERYONE, "bare")
        for side in references:
            bare.without_keel(lab, EVERYONE, REFERENCES[side])
            bare.new_cluster(lab, VOTERS)
            run(side, REFERENCES[side], partial(bare_copy, lab, VOTERS, D, DATABASE_BYTES))
    return found


def keel_copy(lab: Lab, pool: ThreadPoolExecutor) -> load.Copy:
    """Wait until the copy of d begins, which may be before its join has returned."""
    pool.submit(mesh.join, lab, D, mesh.invite(lab, A))
    return load.Copy(lab, D, KEEL_DATA, DATABASE_BYTES)


def bare_copy(lab: Lab, voters: Sequence[Name], learner: Name, size: int) -> load.Copy:
    """Add a learner to a cluster of bare etcd, and wait until its copy begins."""
    url = bare.peer_url(lab, learner)

    def add() -> bool:  # etcd refuses a new member in the first seconds of a connection.
        words = ("member", "add", learner, "--learner", f"--peer-urls={url}")
        return etcdcluster.etcdctl(lab, voters[0], *words, check=False).returncode == 0

    lab.wait(add, PATIENCE_SECONDS, f"etcd to add {learner}")
    bare.start_empty(lab, learner, (*voters, learner), {"ETCD_INITIAL_CLUSTER_STATE": "existing"})
    return load.Copy(lab, learner, bare.DIR, size)


def set_links(lab: Lab, quality: Quality) -> None:
    for name in lab.state().members:
        lab.set_link(name, quality)


def compared(
    what: str,
    found: Mapping[str, Sequence[T]],
    figure: Callable[[T], float],
    *,
    digits: int = 0,
    goal: float = 0,
) -> Row:
    """Return the row of one figure. `goal` is the lowest ratio of keel's figure to CUBIC's."""
    values = {side: [figure(one) for one in trials] for side, trials in found.items()}
    cells = {side: rows.summary(each, digits) for side, each in values.items()}
    return Row(
        what=what,
        keel=f"bbr: {cells.pop(KEEL)}",
        beside="; ".join(f"{side}: {cell}" for side, cell in cells.items()),
        goal=rows.at_least(values[KEEL], values[CUBIC], goal) if goal else "",
    )
