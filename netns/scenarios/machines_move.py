"""Members get other addresses from their providers. One member at a time finds the others without
help. After all members have moved at once, the command in the hint of status joins them again."""

from __future__ import annotations

import json
import re
from itertools import combinations

from netns.machines.lab import Lab
from netns.network.topology import WIREGUARD_PORT, Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh, tunnels
from netns.steps.tunnels import DIRECT, Tunnels

A, B, C = EVERYONE = names(3)

NAME = "machines_move"
LINK = "125ms,12.5ms,1%"
FAMILY = Family.IPV4
NAT = {B: Nat.ONE_TO_ONE, C: Nat.MASQUERADE}


def run(lab: Lab, report: Report) -> None:
    found = tunnels.join_through_first(lab, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    expect_direct(report, found)
    one_moves(lab, report, found, C, 33)
    one_moves(lab, report, found, A, 11)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "one-moved")
    all_move(lab, report, found)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "all-moved")


def expect_direct(report: Report, found: Tunnels) -> None:
    for one, other in combinations(EVERYONE, 2):
        found.expect_path(report, one, other, DIRECT)


def one_moves(lab: Lab, report: Report, found: Tunnels, name: Name, host: int) -> None:
    lab.move(name, host)
    report.note(f"{name} has moved to {lab.address(name)}")
    found.expect_all_pairs(report, EVERYONE)
    expect_direct(report, found)


def all_move(lab: Lab, report: Report, found: Tunnels) -> None:
    """The links are cut during the moves, so that no member learns a new address in between."""
    for name in EVERYONE:
        lab.cut(name)
    for host, name in enumerate(EVERYONE, 101):
        lab.move(name, host)
    for name in EVERYONE:
        lab.heal(name)
    report.note("all members have moved")
    warnings = [hints.expect_raised(lab, report, name, "member-down") for name in (B, C)]
    for warning in warnings:
        type_hint(lab, report, warning)
    found.expect_all_pairs(report, EVERYONE)
    for warning in warnings:
        warning.expect_cleared()
    expect_direct(report, found)
    mesh.wait_until_whole(lab, EVERYONE)


def type_hint(lab: Lab, report: Report, warning: hints.Raised) -> None:
    """Give a member the new address of a. The sync is incomplete while the third member is lost."""
    endpoint = f"{A}={lab.address(A)}:{WIREGUARD_PORT}"
    command = re.sub(r"\S+=ADDRESS:PORT", endpoint, warning.command("keel mesh sync --at"))
    done = lab.exec(warning.name, [*command.split(), "--json"], check=False)
    reached = json.loads(done.stdout).get("reached", [])
    what = f"{warning.name}# {command}: exit status {done.returncode}, reached {reached}"
    report.expect(A in reached, f"{what}\n{done.stderr}".strip())
