"""The current packages run the mesh that release 0.1 left, with real etcd data."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.scenario import Report
from netns.steps import keptstate, mesh

NAME = "first_release"
LINK = "5ms,0ms,0%"


def run(lab: Lab, report: Report) -> None:
    keptstate.FIRST.restore(lab, report)
    mesh.wait_until_whole(lab, keptstate.MEMBERS)
    mesh.wait_for_cluster(lab, keptstate.MEMBERS)
    for name in keptstate.MEMBERS:
        keptstate.FIRST.expect_keys(lab, report, name)
