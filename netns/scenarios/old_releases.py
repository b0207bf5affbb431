"""The current packages run the mesh that each older release left, with real etcd data, and restore
its encrypted copy. Members from before NAME.keel get that name. `mixed` has the previous release.
"""

from __future__ import annotations

from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import SHORT, Report
from netns.scenarios.mixed import run_passes
from netns.scenarios.names import expect_certified, expect_names
from netns.steps import keptstate, mesh

NAME = "old_releases"
LINK = "5ms,0ms,0%"

A, B, C = VOTERS = keptstate.VOTERS
RECEIVER = Name("e")
WITH_RECEIVER = 5
WEBHOOK_PORT = 8099


def run(lab: Lab, report: Report) -> None:
    for state in keptstate.OLDER:
        lab.down()
        machines = WITH_RECEIVER if state.has_webhook else len(state.members)
        lab.up(members=machines, link=SHORT, nat=state.nat)
        if state.has_webhook:
            receive_alerts(lab)
        state.restore(lab, report)
        mesh.wait_until_whole(lab, state.members)
        mesh.wait_for_cluster(lab, VOTERS)
        for name in VOTERS:
            state.expect_keys(lab, report, name)
            run_passes(lab, name)
        expect_names(lab, report, {name: name for name in state.members})
        for name in VOTERS:
            expect_certified(lab, report, C, f"{name}.keel")
        if state.copy:
            state.restore_copy(lab, report, C)


def receive_alerts(lab: Lab) -> None:
    """Serve the webhook of the saved specs. A channel that fails would cause a warning."""
    lab.put(RECEIVER, "/root/webhook.py", (Path(inside.__file__).parent / "webhook.py").read_text())
    server = ["python3", "/root/webhook.py", str(WEBHOOK_PORT), "/root/alerts"]
    lab.exec(RECEIVER, ["systemd-run", "--quiet", *server])
