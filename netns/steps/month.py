"""A cluster whose programs got their certificates a month ago, so that a renewal is due."""

from __future__ import annotations

from collections.abc import Sequence

from netns import clock
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

RESTART_REGISTRAR = ["systemctl", "try-restart", "keel-registrar.service"]
MADE, FORMED = "-31d", "-20d"
"""A program's certificate is renewed after 30 days. The cluster must be younger than that, because
etcd uses the machine's clock, and a member's certificate expires after 30 days."""


def create_mesh(lab: Lab, everyone: Sequence[Name]) -> None:
    """Create the mesh on the first appliance, at the time MADE."""
    founder = everyone[0]
    for name in everyone:
        clock.older_keel(lab, name)
    clock.shift(lab, founder, MADE)
    mesh.create_earlier(lab, founder, MADE)
    lab.exec(founder, clock.shifted(etcdcluster.TEND, MADE))


def form_cluster(lab: Lab, report: Report, everyone: Sequence[Name]) -> None:
    """Let the other appliances join, at the time FORMED."""
    founder, *others = everyone
    for name in everyone:
        clock.shift(lab, name, FORMED)
    lab.exec(founder, ["systemctl", "restart", "keel-channel.service", "keel-passes.service"])
    lab.exec(founder, RESTART_REGISTRAR)
    # By etcd's clock, the founder's member certificate has expired.
    lab.exec(founder, etcdcluster.without_passes("rm", "-r", "/var/lib/keel/etcd/leaf"))
    lab.exec(founder, clock.shifted(etcdcluster.TEND, FORMED))
    for name in others:
        token = lab.exec(founder, clock.shifted(["keel", "mesh", "invite"], FORMED)).stdout.strip()
        done = mesh.try_join(lab, name, token, clock=FORMED)
        report.expect(done.exit == 0, f"{name}: {done}")
    etcdcluster.wait_for_voters(lab, everyone)


def return_to_today(lab: Lab, everyone: Sequence[Name]) -> None:
    for name in everyone:
        clock.restore(lab, name)
        lab.exec(name, ["systemctl", "restart", "keel-channel.service"])
        lab.exec(name, RESTART_REGISTRAR)
