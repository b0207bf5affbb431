"""Measures the growth of a member's journal at ten requests a second, with keel and with bare etcd.

Bare etcd has neither the filter nor the threshold of keel's drop-in. The figure is the text of all
messages of the member, also those of keel and systemd, without the journal's own fields.
"""

from __future__ import annotations

import json
import statistics
from collections.abc import Sequence
from pathlib import Path

from netns import inside
from netns.benches import footprint, rows
from netns.benches.congestion import set_links
from netns.benches.cuts import Say, leader_of
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import STANDARD, Failed
from netns.steps import batches, etcdcluster

REQUESTS = Path(inside.__file__).parent / "paced_requests.py"
PER_SECOND = 10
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
            logged, took = logged_under_load(lab, name, seconds)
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


def logged_under_load(lab: Lab, name: Name, seconds: int) -> tuple[str, list[float]]:
    """Return the member's whole journal during the requests, and the duration of each request."""
    since = lab.exec(name, ["date", "+@%s.%6N"]).stdout.strip()
    argv = ["python3", "-", str(seconds)]
    done = lab.exec(name, argv, input=REQUESTS.read_text(), timeout=seconds + PATIENCE_SECONDS)
    took = json.loads(done.stdout)
    if len(took) != PER_SECOND * seconds:
        raise Failed(f"only {len(took)} of {PER_SECOND * seconds} requests have succeeded")
    lab.exec(name, ["journalctl", "--sync"])
    return lab.journal(name, "--quiet", "--output=cat", "--since", since), took
