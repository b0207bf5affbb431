"""A voter stops working without an error: first its etcd alone, and then its whole disk.

No other voter may restart meanwhile. The status stops counting that voter, and an alert is sent.
The voter serves again when its disk does.
"""

from __future__ import annotations

import json

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import alerts, etcdcluster, hints, mesh
from netns.steps.leaders import leader_of
from netns.steps.slow_disk import slow_syncs

NAME = "hanging_voter"
LINK = "5ms,0ms,0%"
JOINED = True

EVERYONE = names(3)
ALERT_SECONDS = 600 + PATIENCE_SECONDS
"""The etcd timer finds the fault within five minutes, and the alert waits for five more."""


def run(lab: Lab, report: Report) -> None:
    mesh.wait_for_cluster(lab, EVERYONE)
    leader = leader_of(lab, EVERYONE)
    second, third = (name for name in EVERYONE if name != leader)
    etcd_hangs(lab, report, leader, second)
    disk_hangs(lab, report, second, third, leader)


def etcd_hangs(lab: Lab, report: Report, leader: Name, other: Name) -> None:
    """The syncs of the leader's etcd never return, in an idle cluster."""
    alerts.add_channel(lab, leader)
    with slow_syncs(lab, leader, delay="3000s"):
        expect_no_restart(lab, report, other)
        down = hints.expect_raised(lab, report, leader, "etcd-down")
        report.expect("disk" in down.hint, "the hint names the disk")
        expect_reported(lab, report, other, "etcd-voter-silent")
        expect_no_restart(lab, report, other)
        expect_alert(lab, report, leader, "etcd-down")
    expect_recovered(lab, report)


def disk_hangs(lab: Lab, report: Report, victim: Name, witness: Name, other: Name) -> None:
    """keel's own passes stop on the victim, and its channel stops responding."""
    codes = ("etcd-voter-silent", "member-suspect")
    lab.use_real_disk(victim, "ext4")
    lab.start(victim)
    mesh.wait_for_cluster(lab, EVERYONE)
    lab.wait(lambda: not set(codes) & set(hints.codes(lab, witness)), PATIENCE_SECONDS, "health")
    alerts.add_channel(lab, witness)
    with lab.hanging_disk(victim):
        expect_no_restart(lab, report, other)
        expect_reported(lab, report, witness, *codes)
        expect_alert(lab, report, witness, *codes)
    expect_recovered(lab, report)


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


def expect_recovered(lab: Lab, report: Report) -> None:
    mesh.wait_for_cluster(lab, EVERYONE)
    for name in EVERYONE:
        lab.exec(name, ["keel", "mesh", "status", "--wait", "2m"])
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "after the hang")
