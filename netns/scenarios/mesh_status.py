"""Status follows the network through a cut, its repair, a member's new address, manual changes to
the interface and the firewall, and a member that leaves."""

from __future__ import annotations

import time
from functools import partial
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Mode, Name, names, node
from netns.scenario import Report
from netns.steps import mesh

NAME = "mesh_status"
LINK = "125ms,12.5ms,1%"
MODE = Mode.CLOUD
JOINED = True

A, B, C = EVERYONE = names(3)
ROAMED = 33
SUSPECT_BY = 25.0
DOWN_AFTER, DOWN_BY = 35.0, 75.0  # down is 45 s after the last packet before the cut
"""Bounds for the end and the start of a status call, which takes up to 20 s on a busy machine."""
SQUATTER = """
import socket, time
taken = socket.create_server(("::", 4780), family=socket.AF_INET6)
time.sleep(600)
"""
GONE_SECONDS = 15.0  # a requirement: the peer is removed within this time


def run(lab: Lab, report: Report) -> None:
    mesh.wait_until_whole(lab, EVERYONE)
    cut(lab, report)
    healed(lab, report)
    roamed(lab, report)
    by_hand(lab, report)
    flushed(lab, report)
    left(lab, report)


def seen(lab: Lab, watcher: Name, name: Name) -> dict[str, Any]:
    """Return a member's entry in the status on `watcher`, or {} if there is none."""
    members = mesh.status(lab, watcher)["members"]
    return next((member for member in members if member["name"] == name), {})


def cut(lab: Lab, report: Report) -> None:
    """b is cut off. It is suspect once it does not respond, and down after 45 s without packets."""
    lab.cut(B)
    cut_at = time.monotonic()
    seen_as: list[str] = []
    while "down" not in seen_as:
        begun = time.monotonic() - cut_at
        found = mesh.status(lab, A)
        ended = time.monotonic() - cut_at
        states = {member["name"]: member["state"] for member in found["members"]}
        seen_as.append(states[B])
        is_timely = {
            "up": begun < SUSPECT_BY,
            "suspect": begun < DOWN_BY,
            "down": "suspect" in seen_as and ended > DOWN_AFTER,
        }
        what = f"{begun:.0f} to {ended:.0f} s after the cut: {states[B]}"
        report.expect(is_timely[states[B]], what)
    report.expect(states[C] == "up", f"c, which was not cut, is {states[C]}")
    codes = [warning["code"] for warning in found["warnings"]]
    report.expect("member-down" in codes, "a warns that b is down")


def healed(lab: Lab, report: Report) -> None:
    lab.heal(B)
    seconds = lab.wait(
        lambda: seen(lab, A, B)["state"] == "up", PATIENCE_SECONDS, "a to see b up again"
    )
    report.note(f"b is up {seconds:.1f} s after the link was repaired")


def roamed(lab: Lab, report: Report) -> None:
    """c gets another address from its provider. a learns the new endpoint and keeps it."""
    lab.move(C, ROAMED)
    new = f"{node(C, host=ROAMED).hosts[0]}:51820"
    seconds = lab.wait(
        lambda: seen(lab, A, C)["endpoint"] == new, PATIENCE_SECONDS, "a to learn c's new endpoint"
    )
    up_there = partial(is_up_at, lab, new)
    lab.wait(up_there, PATIENCE_SECONDS, "c to be up at the endpoint that was learned")
    report.note(f"c roamed to {new} in {seconds:.1f} s")
    lab.exec(A, ["keel", "mesh", "up"])
    lab.exec(A, ["keel", "mesh", "sync"], check=False)
    stays = seen(lab, A, C)["endpoint"]
    report.expect(stays == new, f"c is still at {stays} after `mesh up` and `mesh sync`")
    lab.wait(up_there, PATIENCE_SECONDS, "c to stay up at the new endpoint")


def is_up_at(lab: Lab, endpoint: str) -> bool:
    """Whether a sees c up at the learned endpoint; a single probe may be lost."""
    found = seen(lab, A, C)
    shown = (found["endpoint"], found["endpoint_source"], found["state"])
    return shown == (endpoint, "learned", "up")


def by_hand(lab: Lab, report: Report) -> None:
    """b's interface loses its address, a peer gets wrong allowed IPs, and another program takes the
    channel's port. Status on b shows the faults, and the sync timer repairs them."""
    lab.exec(B, ["systemctl", "stop", "keel-mesh-sync.timer"])
    lab.exec(B, ["systemctl", "start", "keel-mesh-sync.service"])  # waits for a running pass
    lab.exec(B, ["systemctl", "stop", "keel-channel.socket"])
    lab.exec(B, ["systemd-run", "-q", "--collect", "--unit=squat", "python3", "-c", SQUATTER])
    taken = partial(port_is_taken, lab)
    lab.wait(taken, PATIENCE_SECONDS, "the port to be taken")
    own = mesh.status(lab, B)["self"]["address"]
    peer = lab.exec(A, ["wg", "show", "keel0", "public-key"]).stdout.strip()
    lab.exec(B, ["wg", "set", "keel0", "peer", peer, "allowed-ips", "192.0.2.0/24"])
    lab.exec(B, ["ip", "-6", "address", "delete", f"{own}/128", "dev", "keel0"])
    codes = {warning["code"] for warning in mesh.status(lab, B)["warnings"]}
    faults = {"interface-changed", "channel-down"}
    report.expect(faults <= codes, f"b warns about the manual changes: {', '.join(sorted(codes))}")
    lab.exec(B, ["systemctl", "stop", "squat"])
    lab.exec(B, ["systemctl", "start", "keel-mesh-sync.timer", "keel-mesh-sync.service"])
    repaired = partial(warns_of_none, lab, faults)
    lab.wait(repaired, PATIENCE_SECONDS, "the sync to repair the faults")
    report.note("the sync has repaired the faults")
    lab.wait(lambda: not mesh.status(lab, B)["warnings"], PATIENCE_SECONDS, "b's warnings to clear")
    mesh.wait_until_whole(lab, EVERYONE)


def flushed(lab: Lab, report: Report) -> None:
    """a's nftables.conf deletes keel's table. After a reload of nftables, the table is restored
    without the sync timer. After a restart of nftables, the next sync restores the table."""
    lab.exec(A, ["systemctl", "stop", "keel-mesh-sync.timer"])
    lab.put(A, "/etc/nftables.conf", "table inet keel\ndelete table inet keel\n")
    lab.exec(A, ["systemctl", "start", "nftables"])
    lab.exec(A, ["keel", "mesh", "up"])
    lab.exec(A, ["systemctl", "reload", "nftables"])
    took = lab.wait(partial(is_guarded, lab), PATIENCE_SECONDS, "a to have keel's table again")
    report.note(f"reload of nftables: keel's table is back after {took:.1f} s")
    lab.exec(A, ["systemctl", "restart", "nftables"])
    lab.exec(A, ["systemctl", "start", "keel-mesh-sync.timer", "keel-mesh-sync.service"])
    lab.wait(partial(is_guarded, lab), PATIENCE_SECONDS, "a sync to restore keel's table")


def is_guarded(lab: Lab) -> bool:
    return "table inet keel\n" in lab.exec(A, ["nft", "list", "tables"]).stdout


def warns_of_none(lab: Lab, codes: set[str]) -> bool:
    return not codes & {warning["code"] for warning in mesh.status(lab, B)["warnings"]}


def port_is_taken(lab: Lab) -> bool:
    return ":4780 " in lab.exec(B, ["ss", "-Hltn"]).stdout


def left(lab: Lab, report: Report) -> None:
    """c leaves. The other members remove its peer within 15 s, and status on c is refused."""
    key = lab.exec(C, ["wg", "show", "keel0", "public-key"]).stdout.strip()
    lab.exec(C, ["keel", "mesh", "leave", "--yes"])
    begun = time.monotonic()
    for name in (A, B):
        lab.wait(partial(has_no_peer, lab, name, key), PATIENCE_SECONDS, f"{name} to drop c's peer")
        seconds = time.monotonic() - begun
        report.expect(seconds <= GONE_SECONDS, f"{name} removed c's peer within {seconds:.1f} s")
    for name in (A, B):
        report.expect(not seen(lab, name, C), f"{name}'s status does not list c")
    tables = lab.exec(C, ["nft", "list", "tables"]).stdout
    links = lab.exec(C, ["ip", "-o", "link"]).stdout
    report.expect("keel" not in tables + links, "keel's interface and rules are gone from c")
    refused = lab.exec(C, ["keel", "mesh", "status"], check=False)
    report.expect(refused.returncode == 3, f"c: {refused.stderr.splitlines()}")


def has_no_peer(lab: Lab, name: Name, key: str) -> bool:
    return key not in lab.exec(name, ["wg", "show", "keel0", "peers"]).stdout
