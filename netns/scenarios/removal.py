"""The packages of a running member are removed and reinstalled. No part of keel runs while they are
removed. Afterwards the node is the same member as before."""

from netns.images import build, sources
from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.scenarios.packages import MASK, active, apt, there
from netns.scenarios.upgrade import put, waits
from netns.steps import etcdcluster, mesh

NAME = "removal"
LINK = "5ms,0ms,0%"
JOINED = True

A, B, C = names(3)
RUNS = ("keel-mesh.service", "keel-mesh-sync.timer", "keel-mesh-etcd.timer", "keel-channel.socket")
PASSES = "keel-mesh-sync.service keel-mesh-etcd.service keel-passes.service"
TEXTFILE = "/var/lib/prometheus/node-exporter/keel.prom"
DEBS = ("/srv/keel.deb", "/srv/keel-overlay-etcd.deb")


def run(lab: Lab, report: Report) -> None:
    put(lab, A, "before", "kept")
    for deb in (build.packages() or sources.CHECKOUT).glob("*.deb"):
        lab.put(B, f"/srv/{deb.name.split('_')[0]}.deb", deb.read_bytes())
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
    waits(lab, report, B, "both removals were aborted, and b is a voter")


def remove_the_overlay(lab: Lab, report: Report) -> None:
    apt(lab, B, "remove", "keel-overlay-etcd")
    report.expect(
        not active(lab, B, "etcd") and there(lab, B, MASK), "b's etcd is stopped and masked"
    )
    put(lab, A, "without", "b")
    report.expect(etcdcluster.get(lab, C, "without") == "b", "a and c serve")
    apt(lab, B, "install", *DEBS)
    waits(lab, report, B, "the overlay is reinstalled, and b is a voter")
    report.expect(etcdcluster.get(lab, B, "without") == "b", "b has the write that it missed")


def remove_all(lab: Lab, report: Report) -> None:
    """Purge keel while passes are being started continuously."""
    lab.exec(B, ["install", "-D", "/dev/null", TEXTFILE])
    ask = f"while :; do systemctl start --no-block {PASSES}; sleep 0.1; done"
    lab.exec(B, ["systemd-run", "--unit=asks", "sh", "-c", ask])
    output = apt(lab, B, "purge", "keel", "keel-overlay-etcd")
    lab.exec(B, ["systemctl", "stop", "asks"])
    report.expect("`keel mesh leave`" in output, "removing keel names `keel mesh leave`")
    links = lab.exec(B, ["ls", "/sys/class/net"]).stdout.split()
    running = lab.exec(B, ["ps", "-e", "-o", "args="]).stdout
    left = "keel0" in links or "keel" in running
    report.expect(not left, f"keel's interface and processes are gone: {links}")
    report.expect(not there(lab, B, TEXTFILE), "the metrics file is removed")
    apt(lab, B, "install", *DEBS)
    waits(lab, report, B, "keel is reinstalled, and b is a voter")
    mesh.wait_until_whole(lab, (A, B, C))
    enabled = lab.exec(B, ["systemctl", "is-enabled", *RUNS]).stdout.split()
    report.expect(set(enabled) == {"enabled"}, "keel's units are enabled")
    report.expect(etcdcluster.get(lab, B, "before") == "kept", "b has its data")
