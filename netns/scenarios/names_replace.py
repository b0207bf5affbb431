"""b dies, and a machine with another host name replaces it. Without any further command, the names
b and b.keel lead to the new machine, and its etcd has a certificate for b.keel."""

from __future__ import annotations

from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.scenarios.names import expect_certified, expect_names, expect_ssh, resolved
from netns.steps import etcdcluster, mesh, replacing

NAME = "names_replace"
LINK = "5ms,0ms,0%"
MEMBERS = 4

A, B, C, D = names(4)


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, (A, B, C))
    expect_names(lab, report, {A: A, B: B, C: C})
    expect_certified(lab, report, C, "b.keel")
    replacing.bring_key(lab, A, replacing.create_key(lab, A, report.note))

    lab.kill(B)
    mesh.join(lab, D, replacing.replace(lab, A, [B], report.note)[B])
    address = etcdcluster.address(lab, D)

    def follows(name: Name) -> bool:
        return resolved(lab, name, "b") == resolved(lab, name, "b.keel") == {address}

    for name in (A, C, D):
        took = lab.wait(partial(follows, name), PATIENCE_SECONDS, f"{name} to know the new b")
        report.note(f"b and b.keel on {name} have the new address after {took:.0f} s")
    expect_ssh(lab, report, C, B, appliance=D)
    for name in (A, C, D):
        expect_certified(lab, report, name, "b.keel")
