"""The current packages run the mesh that release 0.3 left, and restore its encrypted copy."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.scenario import Report
from netns.steps import keptstate, mesh

NAME = "release_0_3"
LINK = "5ms,0ms,0%"

OLD_COPY = "b/srv/copies/b-bbf5039c-3d5263a4-20261226T184817Z.age"


def run(lab: Lab, report: Report) -> None:
    keptstate.RELEASE_0_3.restore(lab, report)
    mesh.wait_for_cluster(lab, keptstate.MEMBERS)
    keptstate.RELEASE_0_3.restore_copy(lab, report, keptstate.MEMBERS[-1], OLD_COPY)
