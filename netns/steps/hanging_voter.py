"""What the other members must do while the disk of one voter hangs, and afterwards."""

from __future__ import annotations

import json
from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import alerts, etcdcluster, mesh

ALERT_SECONDS = 600 + PATIENCE_SECONDS
"""The etcd timer finds the fault within five minutes, and the alert waits for five more."""


def expect_no_restart(lab: Lab, report: Report, name: Name) -> None:
    done = lab.exec(name, ["keel", "mesh", "etcd", "restart", "--json"], check=False)
    document = json.loads(done.stdout)
    report.expect(document.get("rule") == "restart-not-now", f"{name} may not restart: {document}")


def expect_reported(lab: Lab, report: Report, name: Name, *codes: str) -> None:
    def is_reported() -> bool:
        warnings = mesh.status(lab, name)["warnings"]
        return any(one["code"] in codes and "no fault tolerance" in one["text"] for one in warnings)

    lab.wait(is_reported, PATIENCE_SECONDS, f"{name} to stop counting the voter")
    done = lab.exec(name, ["keel", "mesh", "status", "--wait", "5s"], check=False)
    report.expect(done.returncode != 0, f"`status --wait` fails:\n{done.stdout}{done.stderr}")
    etcdcluster.wait_for_write(lab, name, "written", "without one voter", PATIENCE_SECONDS)


def expect_alert(lab: Lab, report: Report, name: Name, *codes: str) -> None:
    def texts() -> list[str]:
        return [alert.text for alert in alerts.delivered(lab, name) if alert.code in codes]

    lab.wait(lambda: bool(texts()), ALERT_SECONDS, f"{name} to send one of {codes}")
    report.note(f"{name} has sent an alert: {texts()[0]}")


def expect_recovered(lab: Lab, report: Report, voters: Sequence[Name]) -> None:
    mesh.wait_for_cluster(lab, voters)
    for name in voters:
        lab.exec(name, ["keel", "mesh", "status", "--wait", "2m"])
    etcdcluster.expect_one_cluster(lab, report, voters, "after the hang")
