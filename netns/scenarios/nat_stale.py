"""b's router gets a new address, and keeps translating b's flow to the old one. b returns by itself
from a spare port, stays reachable at its forwarded port, and later goes back to its own port."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.router import Router
from netns.network.topology import WIREGUARD_PORT, Family, Mode, Nat, names
from netns.scenario import Report
from netns.steps import mesh, tunnels
from netns.steps.tunnels import DIRECT, Tunnels

A, B, C = EVERYONE = names(3)

NAME = "nat_stale"
LINK = "5ms,0ms,0%"
MODE = Mode.CLOUD
FAMILY = Family.IPV4
NAT = {B: Nat.STICKY, C: Nat.RANDOM}

RETURN_SECONDS = 300.0
SPARE_SECONDS = 360.0


def run(lab: Lab, report: Report) -> None:
    found = tunnels.join_through_first(lab, EVERYONE)
    found.expect_path(report, B, C, A)
    lab.move(B, 77)
    Router(node=lab.machine(B).node, anchor_pid=lab.state().anchor_pid).forward(WIREGUARD_PORT)
    usual = f"{lab.address(B)}:{WIREGUARD_PORT}"
    report.expect(not found.carries(B, A), "after the move, b does not reach a")
    took = lab.wait(lambda: found.carries(B, A), RETURN_SECONDS, "b to return")
    spare = found.endpoint(A, B)
    report.expect(spare != usual, f"after {took:.0f} s, a hears b from {spare}")
    use_forwarded_port(lab, report, found, usual)
    report.expect(found.endpoint(A, B) == spare, "meanwhile, a still hears b from the spare port")

    def has_no_table() -> bool:
        return "table ip keel" not in lab.exec(B, ["nft", "list", "tables"]).stdout

    lab.wait(has_no_table, SPARE_SECONDS + PATIENCE_SECONDS, "b to give up the spare port")
    report.expect(found.carries(A, B) and found.endpoint(A, B) == usual, f"b is back at {usual}")


def use_forwarded_port(lab: Lab, report: Report, found: Tunnels, endpoint: str) -> None:
    """Behind its router, c can reach b directly only at a forwarded port."""
    spec = lab.exec(B, ["cat", "/etc/keel/spec.yaml"]).stdout
    lab.put(B, "/etc/keel/spec.yaml", spec.replace("endpoints: []", f'endpoints: ["{endpoint}"]'))
    lab.exec(B, ["keel", "spec", "apply"])
    found.expect_path(report, C, B, DIRECT)
    report.expect(found.endpoint(C, B) == endpoint, "c reaches b at the forwarded port")
    mesh.wait_until_whole(lab, EVERYONE)
