"""The warnings about the etcd cluster and its signer. Each step causes the fault, finds
the warning in status, types the commands of the hint, and sees the warning clear."""

from __future__ import annotations

import time

from netns.machines.lab import ExecFailed, Lab
from netns.machines.process import PATIENCE_SECONDS, run as run_on_host
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh, replacing
from netns.steps.slow_disk import leader_slowed

NAME = "warnings_etcd"
LINK = "5ms,0ms,0%"
JOINED = True

A, B, C = EVERYONE = names(3)
PASSWORD = "root of etcd"
LAST_PASS = """
systemctl stop 'keel-*.timer' 'keel-mesh-*.service'
"$@"
systemctl stop keel-mesh-etcd-fast.timer  # the pass may have started it
"""
SILENT_SECONDS = 900
"""After this time without a tend pass, status shows tend-silent."""


def run(lab: Lab, report: Report) -> None:
    hints.run_steps(
        lab,
        report,
        leader_slowed,
        etcd_masked,
        users_enabled,
        member_removed,
        timers_stopped,
        signer_lost,
    )


def etcd_masked(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.exec(C, etcdcluster.without_passes("systemctl", "mask", "--now", "etcd.service"))
    warning = hints.expect_raised(lab, report, C, "etcd-down")
    warning.type("systemctl unmask")
    warning.type("keel mesh etcd tend")
    warning.expect_cleared()
    etcdcluster.wait_for_voters(lab, EVERYONE)


def users_enabled(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.etcdctl(lab, A, "user", "add", f"root:{PASSWORD}")
    etcdcluster.etcdctl(lab, A, "auth", "enable")
    warning = hints.expect_raised(lab, report, B, "etcd-auth")
    warning.type("eval ", answer=PASSWORD)
    warning.expect_cleared()
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "users")


def member_removed(lab: Lab, report: Report) -> None:
    """An operator removes c from etcd's member list with etcdctl."""
    etcdcluster.wait_for_voters(lab, EVERYONE)
    peer = f"https://[{etcdcluster.address(lab, C)}]:2380"
    (member,) = (member for member, url, _ in etcdcluster.cluster(lab, A).members if url == peer)
    lab.wait(
        lambda: not etcdcluster.etcdctl(lab, A, "member", "remove", member, check=False).returncode,
        PATIENCE_SECONDS,
        "etcd to remove c",
    )
    warning = hints.expect_raised(lab, report, C, "etcd-removed")
    warning.type("keel mesh etcd recover")
    warning.expect_cleared()
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "removed")


def timers_stopped(lab: Lab, report: Report) -> None:
    """c's timers are stopped. To save 15 minutes of waiting, c's last tend pass runs in a time
    namespace whose time since boot is almost that far behind."""
    behind = SILENT_SECONDS - 20
    lab.wait(lambda: time.monotonic() > behind, behind, "the machine to be up for long enough")
    report.expect("tend-silent" not in hints.codes(lab, A), "a does not warn while the timers run")
    earlier = ["unshare", "--time", f"--boottime=-{behind}", "--fork"]
    last_pass = lab.machine(C).command(["sh", "-euc", LAST_PASS, "sh", *etcdcluster.TEND])
    done = run_on_host([*earlier, *last_pass], timeout=PATIENCE_SECONDS)
    if done.returncode != 0:
        raise ExecFailed(C, etcdcluster.TEND, done)
    warning = hints.expect_raised(lab, report, A, "tend-silent")
    warning.type("keel spec apply", on=C)
    warning.type("keel mesh etcd tend", on=C)
    warning.expect_cleared()
    report.expect("unit-idle" not in hints.codes(lab, C), "c's timers run again")


def signer_lost(lab: Lab, report: Report) -> None:
    """The signer's machine is permanently lost and is removed."""
    etcdcluster.wait_for_voters(lab, EVERYONE)
    replacing.bring_key(lab, B, mesh.recovery_key(lab))
    lab.kill(A)
    etcdcluster.wait_for_write(lab, B, "without", "a", PATIENCE_SECONDS)
    for name in (B, C):
        hints.expect_raised(lab, report, name, "member-down")
    lab.exec(B, ["keel", "mesh", "remove", A, "--key", replacing.KEY_FILE, "--confirm", A])
    warnings = [hints.expect_raised(lab, report, name, "signer-lost") for name in (B, C)]
    replace = (
        warnings[0].command(f"keel mesh replace {A} --key").replace("FILE", replacing.KEY_FILE)
    )
    lab.exec(B, [*replace.split(), "--yes"])
    for warning in warnings:
        warning.expect_cleared()
    report.expect(mesh.status(lab, C)["etcd"]["holder"] == B, "b is the signer")
