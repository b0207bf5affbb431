"""Machines join on both sides of a split mesh. When the split ends, the later members get other
relay numbers. Their relayed path follows without a search."""

from __future__ import annotations

from itertools import product

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Mode, Nat, Quality, names
from netns.scenario import Report
from netns.steps import mesh, tunnels
from netns.steps.tunnels import Tunnels

A, B, C, D, E = EVERYONE = names(5)

NAME = "relay_numbers"
LINK = "5ms,0ms,0%"
MEMBERS = 5
MODE = Mode.CLOUD
FAMILY = Family.IPV4
NAT = {D: Nat.RANDOM, E: Nat.RANDOM}


def run(lab: Lab, report: Report) -> None:
    tunnels.join_through_first(lab, (A, B))
    set_between_sides(lab, Quality(cut=True))
    for name, inviter in ((C, B), (D, A), (E, A)):
        mesh.join(lab, name, mesh.invite(lab, inviter))
    found = Tunnels(lab, (A, D, E))
    found.expect_path(report, D, E, A)
    before = {name: found.own_address(name) for name in (D, E)}

    def are_renumbered() -> bool:
        return all(found.own_address(name) not in (None, old) for name, old in before.items())

    set_between_sides(lab, Quality())
    lab.exec(A, ["systemctl", "start", "--no-block", "keel-mesh-sync.service"])
    lab.wait(are_renumbered, PATIENCE_SECONDS, "d and e to get their new numbers")
    report.expect(found.uses(D, E, A), "with their new numbers, d and e still meet through a")
    Tunnels(lab, EVERYONE).expect_all_pairs(report, EVERYONE)


def set_between_sides(lab: Lab, quality: Quality) -> None:
    for one, other in product((A, D, E), (B, C)):
        lab.set_direction(one, other, quality)
        lab.set_direction(other, one, quality)
