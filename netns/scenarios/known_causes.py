"""A join and a sync name the cause that the kernel has given: no route, or a refused connection."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import IPV4, Family, Mode, names
from netns.scenario import Report
from netns.steps import mesh, tunnels

A, B = names(2)

NAME = "known_causes"
LINK = "5ms,0ms,0%"
MEMBERS = 2
MODE = Mode.CLOUD
FAMILY = Family.IPV4


def run(lab: Lab, report: Report) -> None:
    def expect_sync_to_say(*causes: str) -> None:
        said = lab.exec(B, ["keel", "mesh", "sync"], check=False).stderr
        report.expect(all(cause in said for cause in causes), f"sync: {said}")

    mesh.create(lab, A)
    token = mesh.invite(lab, A)
    lab.exec(B, ["ip", "route", "flush", "dev", "wan0"])
    tried = mesh.try_join(lab, B, token)
    report.expect("this node has no route" in str(tried), f"join: {tried}")
    lab.exec(B, ["ip", "route", "add", str(IPV4), "dev", "wan0"])
    mesh.join(lab, B, token)
    lab.exec(A, ["systemctl", "stop", "keel-passes.socket", "keel-passes.service"])
    tunnels.stop_keel(lab, A)
    expect_sync_to_say("connection refused", "`keel mesh doctor` on a")
    lab.exec(B, ["ip", "route", "flush", "dev", "wan0"])
    expect_sync_to_say("no route to any member")
    unit = lab.exec(B, ["systemctl", "start", "keel-mesh-sync.service"], check=False)
    report.expect(unit.returncode == 0, "the sync also reads the routes inside its sandbox")
