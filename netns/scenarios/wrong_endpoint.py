"""Two members have a copy of the first member's spec, so both name that member's endpoint as their
own. The two members find each other nevertheless."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import WIREGUARD_PORT, Family, Mode, names
from netns.scenario import Report
from netns.steps import mesh, tunnels
from netns.steps.tunnels import DIRECT

NAME = "wrong_endpoint"
LINK = "125ms,12.5ms,1%"
MODE = Mode.CLOUD
FAMILY = Family.IPV4
PACKAGED_SPEC = True

A, B, C = EVERYONE = names(3)
SPEC = "/etc/keel/spec.yaml"


def run(lab: Lab, report: Report) -> None:
    wrong = f"{lab.address(A)}:{WIREGUARD_PORT}"
    packaged = lab.exec(A, ["cat", SPEC]).stdout
    copied = packaged.replace("endpoints: []", f'endpoints: ["{wrong}"]')
    report.expect(copied != packaged, f"every spec names the endpoint {wrong}")
    for name in EVERYONE:
        lab.put(name, SPEC, copied)
    found = tunnels.join_through_first(lab, EVERYONE)
    found.expect_all_pairs(report, EVERYONE)
    found.expect_path(report, B, C, DIRECT)
    found.expect_status(report, B, C, DIRECT)
    for name in (B, C):
        lab.exec(name, ["systemctl", "start", "keel-mesh-sync.service"])  # As its timer does.
    lab.kill(A)
    lab.reboot(B)
    report.note("a is off, and b has rebooted")
    found.expect_path(report, B, C, DIRECT)
    lab.start(A)
    mesh.wait_until_whole(lab, EVERYONE)
