"""Measures a short election timeout: idle elections, and the pause after the leader's death.

A client on each follower starts 20 writes per second. The pause is the longest time between two
acknowledgments that any client saw.
"""

from __future__ import annotations

import json
import statistics
import time
from collections.abc import Sequence
from itertools import pairwise

from netns.benches import rows
from netns.benches.cuts import SETTLE_SECONDS, Say
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, parse_quality
from netns.steps import etcdcluster, etcdoptions, reboots, rekeying
from netns.steps.leaders import leader_of

ELECTION_MS = 1500
LINK = parse_quality("20ms,2ms,0.5%")
"""In each direction. A round trip takes 40 ms, and loses 1 % of the packets."""
GOAL_SECONDS = 3.0
IDLE_SECONDS = 1800.0


def measure(lab: Lab, names: Sequence[Name], rounds: int, idle: float, out: Say) -> list[Row]:
    """Set the timeout, leave the cluster idle, and then kill the leader once in each round."""
    for name in names:
        etcdoptions.write(lab, name, f"election_ms: {ELECTION_MS}")
        etcdoptions.apply(lab, name)
    time.sleep(SETTLE_SECONDS)
    out(f"counting the elections of an idle cluster for {idle:g} s")
    _, first_term = rekeying.leadership(lab, names[0])
    time.sleep(idle)
    elections = max(rekeying.leadership(lab, name)[1] for name in names) - first_term
    pauses = []
    for _ in range(rounds):
        leader = leader_of(lab, names)
        pauses.append(kill(lab, leader, [name for name in names if name != leader]))
        out(f"{leader} was killed: a pause of {pauses[-1]:.2f} s")
        lab.start(leader)
        etcdcluster.wait_for_voters(lab, names)
        time.sleep(SETTLE_SECONDS)
    return [pause_row(pauses), idle_row(elections, idle)]


def kill(lab: Lab, leader: Name, others: Sequence[Name]) -> float:
    """Cut the leader's power while clients write, and return the pause in seconds."""
    clients = [reboots.start_client(lab, name) for name in others]
    time.sleep(reboots.MARGIN_SECONDS)
    lab.cut(leader)  # A dying appliance would otherwise close its connections.
    lab.kill(leader)
    for name in others:
        etcdcluster.wait_for_write(lab, name, "killed", leader, PATIENCE_SECONDS)
    time.sleep(reboots.MARGIN_SECONDS)
    seen = [json.loads(client.communicate(timeout=PATIENCE_SECONDS)[0]) for client in clients]
    lab.heal(leader)
    times = (sorted(one["acknowledged"]) for one in seen)
    return float(max(late - early for one in times for early, late in pairwise(one)))


def pause_row(pauses: Sequence[float]) -> Row:
    median = statistics.median(pauses)
    verdict = "met" if median <= GOAL_SECONDS else "**not met**"
    return Row(
        what=f"the leader dies, with `election_ms: {ELECTION_MS}`: the pause in writes (s)",
        keel=rows.listed(pauses),
        goal=f"at most {GOAL_SECONDS:g} s in the median ({median:.2f}): {verdict}",
    )


def idle_row(elections: int, seconds: float) -> Row:
    """A shorter run can miss the goal, but cannot meet it."""
    verdict = "met" if seconds >= IDLE_SECONDS else "the run was too short"
    return Row(
        what=f"elections in {seconds:g} idle seconds, with `election_ms: {ELECTION_MS}`",
        keel=str(elections),
        goal=f"none in {IDLE_SECONDS:g} s: {'**not met**' if elections else verdict}",
    )
