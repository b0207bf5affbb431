"""A path fails in one direction. The pair moves to another endpoint, or to a relay, within 90 s."""

from __future__ import annotations

import dataclasses

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import WIREGUARD_PORT, Mode, names
from netns.scenario import SHORT, Report
from netns.steps import mesh, tunnels
from netns.steps.tunnels import DIRECT, Tunnels

A, B, C = EVERYONE = names(3)

NAME = "one_way"
LINK = "5ms,0ms,0%"
MODE = Mode.CLOUD
PACKAGED_SPEC = True

LIMIT_SECONDS = 90.0
DROP = """
table inet fault {{
  chain input {{
    type filter hook input priority filter;
    iifname "wan0" {match} drop
  }}
}}
"""


def run(lab: Lab, report: Report) -> None:
    other_endpoint(lab, report)
    relay(lab, report)


def other_endpoint(lab: Lab, report: Report) -> None:
    """Only b can open the path over IPv4, but b still hears a over IPv6."""
    found = tunnels.join_through_first(lab, (A, B))
    ipv6 = f"[{lab.machine(A).node.hosts[1]}]:{WIREGUARD_PORT}"

    def uses_ipv6() -> bool:
        found.set_endpoint(B, A, ipv6)
        return found.carries(B, A) and found.endpoint(B, A) == ipv6

    lab.wait(uses_ipv6, PATIENCE_SECONDS, "a and b to use IPv6")
    lab.exec(B, ["nft", "-f", "-"], input=DROP.format(match="meta nfproto ipv4 ct state new"))
    lab.exec(A, ["nft", "-f", "-"], input=DROP.format(match="meta nfproto ipv6 meta l4proto udp"))
    report.expect(not found.carries(B, A), "b's packets over IPv6 no longer reach a")
    took = lab.wait(lambda: found.carries(B, A), LIMIT_SECONDS, "b to leave the path")
    report.note(f"after {took:.0f} s, b reaches a at {found.endpoint(B, A)}")
    found.expect_status(report, A, B, DIRECT)
    lab.exec(B, ["nft", "delete", "table", "inet", "fault"])


def relay(lab: Lab, report: Report) -> None:
    mesh.join(lab, C, mesh.invite(lab, A))
    found = Tunnels(lab, EVERYONE)
    found.expect_path(report, B, C, DIRECT)
    lab.set_direction(B, C, dataclasses.replace(SHORT, cut=True))
    took = lab.wait(lambda: found.uses(B, C, A), LIMIT_SECONDS, "b and c to use the relay")
    report.note(f"b's packets no longer reach c. After {took:.0f} s, both use the relay a")
    lab.set_direction(B, C, SHORT)
    found.expect_path(report, B, C, DIRECT)
