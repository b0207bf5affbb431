"""Measures the growth of a member's journal at ten requests a second, with keel and with bare etcd.

Bare etcd has neither the filter nor the threshold of keel's drop-in. The figure is the text of all
messages of the member, also those of keel and systemd, without the journal's own fields.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence

from netns.benches import footprint, rows
from netns.benches.congestion import set_links
from netns.benches.cuts import Say
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import STANDARD
from netns.steps import batches, etcdcluster, request_log
from netns.steps.leaders import leader_of

GOAL_PERCENT = 1
ROLES = ("the leader", "a follower")


def measure(lab: Lab, names: Sequence[Name], seconds: int, out: Say) -> list[Row]:
    etcdcluster.wait_for_voters(lab, names)
    batches.wait_until_allowed(lab, *names)  # Each member logs this change once.
    set_links(lab, STANDARD)

    def daily_megabytes(unit: str) -> list[float]:
        leader = leader_of(lab, names)
        follower = next(name for name in names if name != leader)
        found = []
        for role, name in zip(ROLES, (leader, follower), strict=True):
            logged, took = request_log.logged_under_load(lab, name, seconds)
            found.append(len(logged.encode()) / seconds * 86400 / 1e6)
            out(
                f"{unit}, {role}: {len(logged.splitlines())} lines with {len(logged.encode())}"
                f" bytes for {len(took)} requests, median {statistics.median(took):.2f} s"
            )
        return found

    return [
        Row(
            what=f"journal of {role} at ten requests a second, from {seconds} s (MB a day)",
            keel=f"{ours:.1f} ({ours / theirs:.2%})",
            beside=f"bare etcd {theirs:.0f}",
            goal=rows.at_most([100 * ours / theirs], GOAL_PERCENT, " %"),
        )
        for role, ours, theirs in zip(
            ROLES, *footprint.with_both(lab, names, daily_megabytes), strict=True
        )
    ]
