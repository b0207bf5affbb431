"""Compares the throughput over the members' IPv4 addresses with that over their IPv6 addresses.

b sends one TCP stream to c, directly and through the relay a. The link has no delay or loss, so the
processors are the limit. Each round has the order IPv4, IPv6, IPv6, IPv4, which cancels a drift.
"""

from __future__ import annotations

import os
import statistics
from collections.abc import Iterator

from netns.benches import relay, rows
from netns.benches.cuts import Say
from netns.benches.relay import EVERYONE, A, B, C
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Family, Mode, Nat
from netns.steps import batches, bridges, tunnels
from netns.steps.tunnels import DIRECT

SECONDS = 4
GOAL = 0.95


def measure(lab: Lab, rounds: int, out: Say) -> Iterator[Row]:
    """Boot the lab once for each path. The layer `nebula` has iperf3."""
    for kind, path in ((Nat.ONE_TO_ONE, DIRECT), (Nat.RANDOM, A)):
        lab.down()
        lab.up(mode=Mode.CLOUD, family=Family.IPV4, base="nebula", nat={B: kind, C: kind})
        out(lab.describe())
        yield compare(lab, path, rounds, out)


def compare(lab: Lab, path: str, rounds: int, out: Say) -> Row:
    label = "direct" if path == DIRECT else "relayed"
    for name in EVERYONE:
        bridges.edit_spec(lab, name, bridges.RANGE)
    found = tunnels.join_through_first(lab, EVERYONE)
    found.wait_for_path(B, C, path)
    relay.start_iperf(lab)
    batches.wait_until_allowed(lab, *EVERYONE)
    ipv4, ipv6 = bridges.address(lab, C), found.addresses[C]
    over_ipv4, over_ipv6 = [], []
    for _ in range(rounds):
        first, second, third, fourth = (
            relay.transfer(lab, address, SECONDS, is_relayed=path != DIRECT).megabits
            for address in (ipv4, ipv6, ipv6, ipv4)
        )
        over_ipv4.append((first + fourth) / 2)
        over_ipv6.append((second + third) / 2)
        speeds = f"IPv4 {over_ipv4[-1]:.0f}, IPv6 {over_ipv6[-1]:.0f} Mbit/s"
        out(f"{label}: {speeds}, load {os.getloadavg()[0]:.1f}")
    ratio = statistics.median(one / other for one, other in zip(over_ipv4, over_ipv6, strict=True))
    verdict = "met" if ratio >= GOAL else "**not met**"
    return Row(
        what=f"{label}: one BBR stream over IPv4, without delay or loss (Mbit/s)",
        keel=rows.listed(over_ipv4, 0),
        beside=f"IPv6: {rows.listed(over_ipv6, 0)}",
        goal=f"at least {GOAL:g} x in the median ({ratio:.2f}): {verdict}",
    )
