"""The leader rotates its WireGuard key while a client writes. Both other members run the previous
release. etcd keeps its leader, even if the command is killed, and no acknowledged write is lost."""

from __future__ import annotations

from netns.benches.cuts import leader_of
from netns.machines.lab import Lab
from netns.scenario import Report
from netns.scenarios.mixed import upgrade
from netns.steps import keptstate, rekeying
from netns.steps.writer import Writer

NAME = "rekey_mixed"
LINK = "5ms,0ms,0%"
IMAGE = "released"

EVERYONE = keptstate.MEMBERS


def run(lab: Lab, report: Report) -> None:
    keptstate.RELEASE_0_3.restore(lab, report)
    upgrade_leader_and_rotate(lab, report)


def upgrade_leader_and_rotate(lab: Lab, report: Report) -> None:
    leader = leader_of(lab, EVERYONE)
    upgrade(lab, report, leader)
    rekeying.expect_healthy(lab, report, EVERYONE)
    writer = Writer(lab, next(name for name in EVERYONE if name != leader))
    rekeying.rotate(lab, report, leader, EVERYONE)
    rekeying.kill_at(lab, report, "pushed", leader, EVERYONE)
    rekeying.expect_healthy(lab, report, EVERYONE)
    writer.judge(report, EVERYONE)
