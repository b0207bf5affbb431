"""Two public members, and two members behind NAT with random ports. The relay dies, and the other
public member takes over. A removed member cannot use a relay. A packet in a loop of relays dies."""

from __future__ import annotations

import time
from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import WIREGUARD_PORT, Family, Mode, Name, Nat, Quality, names
from netns.scenario import Report, ping
from netns.steps import mesh, tunnels
from netns.steps.tunnels import DIRECT, Counter, Tunnels

A, B, C, D = EVERYONE = names(4)

NAME = "relay_faults"
LINK = "125ms,12.5ms,1%"
MEMBERS = 4
MODE = Mode.CLOUD
FAMILY = Family.IPV4
NAT = {C: Nat.RANDOM, D: Nat.RANDOM}

WATCH_SECONDS = 3.0
LEAST_TURNS = 10
MOST_BYTES = 300_000
"""A packet grows with each turn until it is too large, which takes about 20 KB. WireGuard's
keepalives and handshakes enter the same loop. With fragments, a loop would send megabytes."""


def run(lab: Lab, report: Report) -> None:
    found = tunnels.join_through_first(lab, EVERYONE)
    found.expect_all_pairs(report, EVERYONE)
    mesh.wait_until_whole(lab, EVERYONE)
    relay_dies(lab, report, found)
    removed_member(lab, report, found)
    loops(lab, report, found)


def relay_of(lab: Lab, found: Tunnels) -> Name:
    """Wait until c and d use the same relay in both directions, and return that relay."""
    relays: list[Name] = []

    def is_relayed() -> bool:
        relays[:] = [one for one in (A, B) if found.uses(C, D, one)]
        return bool(relays)

    lab.wait(is_relayed, PATIENCE_SECONDS, "c and d to use a relay")
    return relays[0]


def relay_dies(lab: Lab, report: Report, found: Tunnels) -> None:
    relay = relay_of(lab, found)
    other = B if relay == A else A
    lab.kill(relay)
    report.note(f"the relay {relay} is off")
    found.expect_path(report, C, D, other)
    found.expect_status(report, C, D, other)
    lab.start(relay)
    found.expect_all_pairs(report, EVERYONE)


def removed_member(lab: Lab, report: Report, found: Tunnels) -> None:
    """d does not learn of its removal, and keeps sending to c through each public member."""
    tunnels.stop_keel(lab, D)
    sources = ", ".join(str(found.through(relay, D)) for relay in (A, B))
    from_d = Counter(lab, C, "from_d", f"ip saddr {{ {sources} }}")

    def relayed_by(relay: Name) -> int:
        before = from_d.packets()
        found.set_endpoint(D, C, f"{found.through(relay, C)}:{WIREGUARD_PORT}")
        ping(lab, D, found.addresses[C], 40, interval=0.2)  # Outlasts a repeated handshake.
        return from_d.packets() - before

    for relay in (A, B):
        report.expect(relayed_by(relay) > 0, f"{relay} relays the packets of the member d")
    lab.exec(A, ["keel", "mesh", "remove", D])
    mesh.wait_until_whole(lab, (A, B, C))
    for relay in (A, B):
        before = lab.counters()[D, relay].carried
        relayed = relayed_by(relay)
        sent = lab.counters()[D, relay].carried - before
        what = f"d was removed: {relay} got {sent} packets from d, and relayed {relayed}"
        report.expect(sent > 0 and relayed == 0, what)


def loops(lab: Lab, report: Report, found: Tunnels) -> None:
    """Endpoints are set by hand to form the loops that members could form by accident.

    c is cut off, because one packet from c would correct the endpoints.
    """
    for one, other in ((A, B), (A, C), (B, C)):
        found.wait_for_path(one, other, DIRECT)
    for name in (A, B):
        tunnels.stop_keel(lab, name)
    lab.set_link(A, Quality())  # Delay and loss would hide a loop.
    lab.cut(C)
    set_relay(found, A, C, through=B)
    set_relay(found, B, C, through=A)
    expect_loop_to_end(lab, report, found, "between a and b", (A, B))
    lab.cut(A)
    set_relay(found, A, B, through=C)
    expect_loop_to_end(lab, report, found, "within a", (A,))
    for name in (A, C):
        lab.heal(name)
    for name in (A, B):
        lab.exec(name, ["systemctl", "start", "keel-channel.socket", "keel-channel.service"])
        lab.exec(name, ["systemctl", "start", "keel-mesh-sync.timer"])
    found.expect_all_pairs(report, (A, B, C))


def set_relay(found: Tunnels, name: Name, peer: Name, *, through: Name) -> None:
    found.set_endpoint(name, peer, f"{found.through(through, peer)}:{WIREGUARD_PORT}")


def expect_loop_to_end(
    lab: Lab, report: Report, found: Tunnels, where: str, members: Sequence[Name]
) -> None:
    """Send one ping from a to c, and count what the members of the loop send into their tunnels."""
    before = {unit: sent(lab, members, unit) for unit in ("packets", "bytes")}
    ping(lab, A, found.addresses[C], 1)
    time.sleep(WATCH_SECONDS)
    turns, size = (sent(lab, members, unit) - count for unit, count in before.items())
    what = f"a loop {where} ends after {turns} packets and {size} bytes"
    report.expect(turns >= LEAST_TURNS and size <= MOST_BYTES, what)


def sent(lab: Lab, members: Sequence[Name], unit: str) -> int:
    argv = ["cat", f"/sys/class/net/keel0/statistics/tx_{unit}"]
    return sum(int(lab.exec(name, argv).stdout) for name in members)
