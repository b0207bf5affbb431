"""Measures what the database's checks and timers add to the CPU time of an idle host."""

from __future__ import annotations

import statistics
import time

from netns.benches import rows
from netns.benches.cuts import Say
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.scenario import SHORT, Report
from netns.steps import postgresql_faults as faults
from netns.steps.postgresql_faults import HOSTS

SETTLE_SECONDS = 10.0
IDLE_SECONDS = 120.0
GOAL_SHARE = 0.5
TIMERS = "postgresql-repair.timer postgresql-backup.timer"
TURN_OFF = f"mv /etc/keel/checks.d /etc/keel/checks.off; systemctl stop {TIMERS}"
TURN_ON = f"mv /etc/keel/checks.off /etc/keel/checks.d; systemctl start {TIMERS}"


def measure(lab: Lab, rounds: int, out: Say) -> Row:
    lab.up(members=len(HOSTS) + 1, link=SHORT)
    faults.set_up(lab, Report("postgresql"), postgresql_backup_test_days=0)
    bare, whole = [], []
    for number in range(rounds):
        bare.append(percent_after(lab, TURN_OFF))
        whole.append(percent_after(lab, TURN_ON))
        out(f"round {number + 1}: {whole[-1]:.1f} % with, and {bare[-1]:.1f} % without")
    shares = [more / less - 1 for more, less in zip(whole, bare, strict=True)]
    return Row(
        what="CPU time of an idle host of the database (% of a core)",
        keel=f"{statistics.median(whole):.1f}",
        beside=f"without its checks and timers: {statistics.median(bare):.1f}",
        goal=rows.at_most(shares, GOAL_SHARE, " of that in addition"),
    )


def percent_after(lab: Lab, script: str) -> float:
    def used() -> float:
        return statistics.mean(lab.machine(name).cpu_seconds() for name in HOSTS)

    for name in HOSTS:
        lab.exec(name, ["sh", "-ec", script])
    time.sleep(SETTLE_SECONDS)
    before = used()
    time.sleep(IDLE_SECONDS)
    return 100 * (used() - before) / IDLE_SECONDS
