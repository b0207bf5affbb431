"""Removes and reinstalls the packages of b in a running mesh, whose key `before` is `kept`."""

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh
from netns.steps.packaging import MASK, active, apt, there

A, B, C = names(3)
RUNS = ("keel-mesh.service", "keel-mesh-sync.timer", "keel-mesh-etcd.timer", "keel-channel.socket")
PASSES = "keel-mesh-sync.service keel-mesh-etcd.service keel-passes.service"
TEXTFILE = "/var/lib/prometheus/node-exporter/keel.prom"
PACKAGES = ("keel", "keel-overlay-etcd")


def remove_and_reinstall(lab: Lab, report: Report) -> None:
    """No part of keel runs while it is removed. Afterwards b is the same member as before."""
    aborted_removal(lab, report)
    remove_the_overlay(lab, report)
    remove_all(lab, report)


def aborted_removal(lab: Lab, report: Report) -> None:
    """dpkg aborts a removal if a maintainer script fails."""
    for package in ("keel-overlay-etcd", "keel"):
        prerm = f"/var/lib/dpkg/info/{package}.prerm"
        lab.exec(B, ["sed", "-i", "$a exit 1", prerm])
        failed = lab.exec(B, ["dpkg", "--force-depends", "--remove", package], check=False)
        lab.exec(B, ["sed", "-i", "$d", prerm])
        back = failed.returncode != 0 and all(active(lab, B, unit) for unit in RUNS)
        report.expect(back, f"{package}: keel's units run after an aborted removal")
    expect_voter(lab, report, "both removals were aborted, and b is a voter")


def remove_the_overlay(lab: Lab, report: Report) -> None:
    apt(lab, B, "remove", "keel-overlay-etcd")
    report.expect(
        not active(lab, B, "etcd") and there(lab, B, MASK), "b's etcd is stopped and masked"
    )
    etcdcluster.wait_for_write(lab, A, "without", "b", PATIENCE_SECONDS)
    report.expect(etcdcluster.get(lab, C, "without") == "b", "a and c serve")
    apt(lab, B, "install", *PACKAGES)
    expect_voter(lab, report, "the overlay is reinstalled, and b is a voter")
    report.expect(etcdcluster.get(lab, B, "without") == "b", "b has the write that it missed")


def remove_all(lab: Lab, report: Report) -> None:
    """Purge keel while passes are being started continuously."""
    lab.exec(B, ["install", "-D", "/dev/null", TEXTFILE])
    ask = f"while :; do systemctl start --no-block {PASSES}; sleep 0.1; done"
    lab.exec(B, ["systemd-run", "--unit=asks", "sh", "-c", ask])
    output = apt(lab, B, "purge", *PACKAGES)
    lab.exec(B, ["systemctl", "stop", "asks"])
    report.expect("`keel mesh leave`" in output, "removing keel names `keel mesh leave`")
    links = lab.exec(B, ["ls", "/sys/class/net"]).stdout.split()
    running = lab.exec(B, ["ps", "-e", "-o", "args="]).stdout
    left = "keel0" in links or "keel" in running
    report.expect(not left, f"keel's interface and processes are gone: {links}")
    report.expect(not there(lab, B, TEXTFILE), "the metrics file is removed")
    lab.exec(B, ["rm", "-r", "/var/lib/prometheus"])
    apt(lab, B, "install", *PACKAGES)
    expect_voter(lab, report, "keel is reinstalled, and b is a voter")
    mesh.wait_until_whole(lab, (A, B, C))
    enabled = lab.exec(B, ["systemctl", "is-enabled", *RUNS]).stdout.split()
    report.expect(set(enabled) == {"enabled"}, "keel's units are enabled")
    report.expect(etcdcluster.get(lab, B, "before") == "kept", "b has its data")


def expect_voter(lab: Lab, report: Report, what: str) -> None:
    etcdcluster.wait_for_write(lab, B, "probe", "written", PATIENCE_SECONDS)
    report.expect(etcdcluster.is_voter(lab, B), what)
