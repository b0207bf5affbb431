"""keel runs from a virtual environment, on servers without its packages. Three nodes form a mesh
and an etcd cluster, which survives a reboot. `keel mesh leave` removes all that keel installed."""

import itertools

from netns.images import wheels
from netns.machines.appliance import LOGIN_SETTINGS
from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, uninstall

NAME = "virtualenv"
LINK = "0ms,0ms,0%"
IMAGE = "venv"

A, B, C = names(3)
LINK_TO_DISK = """\
for state in keel keel-etcd; do
    mkdir -p /srv/disk/$state
    ln -s /srv/disk/$state /var/lib/$state
done
"""
INSTALLED = ["find", "/usr/local/lib", "/usr/local/libexec", "/etc/systemd", "-name", "*keel*"]


def run(lab: Lab, report: Report) -> None:
    everyone = (A, B, C)
    for name, place in zip(everyone, itertools.cycle(wheels.PLACES), strict=False):
        lab.exec(name, ["ln", "-s", f"{place}/bin/keel", "/usr/local/bin/keel"])
    lab.exec(A, ["sysctl", "-q", "net.ipv6.conf.default.disable_ipv6=1"])
    lab.exec(B, ["sh", "-euc", LINK_TO_DISK])
    lab.put(B, LOGIN_SETTINGS, "umask 077\n")
    mesh.join_all(lab, everyone, with_key=True)
    etcdcluster.expect_one_cluster(lab, report, everyone, "from")
    for name in everyone:
        failed = lab.exec(name, ["systemctl", "--failed", "--plain", "--no-legend"]).stdout
        report.expect(failed == "", f"{name}: no unit failed {failed}")
    lab.reboot(B)
    etcdcluster.wait_for_voters(lab, (B,))
    mesh.wait_until_whole(lab, everyone)
    report.note("with its state on a data disk, b is a voter again after a reboot")
    leave(lab, report)


def leave(lab: Lab, report: Report) -> None:
    lab.exec(C, ["keel", "mesh", "leave", "--yes"])
    left = lab.exec(C, INSTALLED).stdout
    report.expect(left == "", f"c left, and keel's installed files are removed {left}")
    mesh.wait_until_whole(lab, (A, B))
    mesh.join(lab, C, mesh.invite(lab, A))
    mesh.wait_until_whole(lab, (A, B, C))
    report.note("c joined again")
    etcdcluster.wait_for_voters(lab, (C,))
    uninstall.follow_manual(lab, C, pip=True)
    paths = uninstall.inventory(lab, C)
    rest = sorted(
        path for path in paths if "keel" in path and not path.startswith(wheels.PLACES[1])
    )
    report.expect(not rest, f"the manual's commands leave nothing of keel on c: {rest}")
