"""Measures how long writes through the other members pause during a planned reboot of the leader.

The pause is the longest time between two acknowledgments that any client saw.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Sequence

from netns.benches import rows
from netns.benches.cuts import SETTLE_SECONDS, Say
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name, node
from netns.scenario import ping
from netns.steps import etcdcluster, reboots
from netns.steps.leaders import leader_of

GOAL_ROUND_TRIPS = 4.0


def measure(lab: Lab, names: Sequence[Name], rounds: int, out: Say) -> Row:
    """Reboot the current leader once in each round."""
    target = node(names[1], lab.state().family).hosts[0]
    round_trip = statistics.median(ping(lab, names[0], str(target), 40).times_ms) / 1000
    pauses = []
    for _ in range(rounds):
        leader = leader_of(lab, names)
        pause = reboots.reboot(lab, leader, [name for name in names if name != leader])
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
