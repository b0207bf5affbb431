"""Like rekey_mixed, but both other members run keel 0.2, which has no `keel mesh rotate-key`."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.scenario import Report
from netns.scenarios.rekey_mixed import upgrade_leader_and_rotate
from netns.steps import keptstate

NAME = "rekey_0_2"
LINK = "5ms,0ms,0%"
IMAGE = "released-0.2"


def run(lab: Lab, report: Report) -> None:
    keptstate.RELEASE_0_2.restore(lab, report)
    upgrade_leader_and_rotate(lab, report)
