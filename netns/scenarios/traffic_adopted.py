"""A hub and two spokes that send all their traffic to it are adopted.

The fault tolerance counts the hub. Then systemd-networkd removes wg-quick's routing rules on both
spokes, so that packets arrive through wg0 and none leave. b is repaired with `sync --at`, and c
finds the hub's public endpoint by itself.
"""

from __future__ import annotations

from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import INTERFACE, IPV4, WIREGUARD_PORT, Family, Name, names
from netns.scenario import Report
from netns.scenarios.adopt import HUB, HUB_PEER, SPOKE, address_on_wg0
from netns.scenarios.doctor import shell
from netns.steps import etcdcluster, mesh
from netns.steps.diagnosis import expect_first, expect_results
from netns.steps.tunnels import Tunnels

NAME = "traffic_adopted"
LINK = "5ms,0ms,0%"
FAMILY = Family.IPV4
PACKAGED_SPEC = True

A, B, C = EVERYONE = names(3)
SPOKES = (B, C)
KEEL_PORT = WIREGUARD_PORT + 1
SESSION_SECONDS = 180.0
FIREWALL = """\
table inet outside {{
  chain input {{
    type filter hook prerouting priority filter;
    iifname "{interface}" {allowed} accept
    iifname "{interface}" meta l4proto udp drop
  }}
}}
"""
"""Stands for a router or a provider's firewall, in front of the host's own."""
LAN = "[Match]\nName=lan0\n[Network]\nAddress=192.168.7.1/24\nConfigureWithoutCarrier=yes\n"


def run(lab: Lab, report: Report) -> None:
    start_old_mesh(lab)
    for name in EVERYONE:
        lab.exec(name, ["keel", "mesh", "adopt", "wg0"])
    mesh.join_all(lab, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    found = Tunnels(lab, EVERYONE)
    hub_counts(lab, report, found)
    rules_are_lost(lab, report, found)


def start_old_mesh(lab: Lab) -> None:
    private = {name: shell(lab, "wg genkey").strip() for name in EVERYONE}
    public = {n: lab.exec(A, ["wg", "pubkey"], input=k).stdout.strip() for n, k in private.items()}
    files = {A: HUB.format(private=private[A], address=address_on_wg0(A), port=WIREGUARD_PORT)}
    for name in SPOKES:
        shared = {"address": address_on_wg0(name), "preshared": shell(lab, "wg genpsk").strip()}
        files[A] += HUB_PEER.format(public=public[name], **shared)
        hub = {"hub": public[A], "endpoint": f"{lab.address(A)}:{WIREGUARD_PORT}"}
        text = SPOKE.format(private=private[name], listen="", **hub, **shared)
        files[name] = text.replace("10.8.0.0/24", "0.0.0.0/0").replace("/24", "/32")
        shell(lab, f"ip route replace default via {IPV4[-2]} dev {INTERFACE}", name)
    for name, text in files.items():
        replies = f"ip saddr {lab.address(A)} ct state established"
        allowed = f"udp dport {WIREGUARD_PORT}" if name == A else replies
        rules = FIREWALL.format(interface=INTERFACE, allowed=allowed)
        lab.exec(name, ["nft", "-f", "-"], input=rules)
        lab.put(name, "/etc/wireguard/wg0.conf", text, mode=0o600)
        lab.exec(name, ["systemctl", "enable", "--now", "wg-quick@wg0"])


def hub_counts(lab: Lab, report: Report, found: Tunnels) -> None:
    def is_inside() -> bool:
        return found.endpoint(B, C).startswith(address_on_wg0(C)) and found.carries(B, C)

    lab.wait(is_inside, PATIENCE_SECONDS, "b and c to meet inside wg0")
    found.expect_status(report, B, C, A)
    for name in EVERYONE:
        tolerance = mesh.status(lab, name)["etcd"]["fault_tolerance"]
        report.expect(tolerance == 0, f"{name} promises to tolerate {tolerance} failures")
    report.note(f"b# keel mesh status\n{lab.exec(B, ['keel', 'mesh', 'status']).stdout}")
    expect_first(lab, report, B, "path-relayed").type("wg show interfaces")


def rules_are_lost(lab: Lab, report: Report, found: Tunnels) -> None:
    shell(lab, "nft delete table inet outside", A)
    for name in SPOKES:
        inside = found.endpoint(name, A) == f"{address_on_wg0(A)}:{KEEL_PORT}"
        report.expect(inside, f"{name} reaches a inside wg0")
    # b's path finder would repair the path before the operator does. It must not keep the lock.
    shell(lab, "flock /run/keel/lock systemctl kill --signal=STOP keel-channel.service", B)
    for name in SPOKES:
        lab.put(name, "/etc/systemd/network/lan0.network", LAN)
        shell(lab, "ip tuntap add lan0 mode tap; systemctl unmask systemd-networkd", name)
        shell(lab, "systemctl restart systemd-networkd", name)
    for name in SPOKES:
        lab.wait(partial(has_lost_rules, lab, name), PATIENCE_SECONDS, "the rules to be removed")
    report.expect(not found.carries(B, A), "b's packets no longer reach a")
    expect_results(lab, report, B, routes="unknown")
    command = expect_first(lab, report, B, "member-suspect").command("keel mesh sync --at").split()
    output = lab.exec(B, command, check=False).stdout  # c may not respond yet.
    report.expect(output.startswith("Synchronized with a"), f"b# {' '.join(command)}\n{output}")
    shell(lab, "systemctl kill --signal=CONT keel-channel.service", B)
    seconds = SESSION_SECONDS + PATIENCE_SECONDS
    took = lab.wait(partial(found.carries, C, A), seconds, "c to find another path to a")
    report.note(f"c reaches a at {found.endpoint(C, A)} by itself, {took:.0f} s later")
    mesh.wait_until_whole(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "repaired")


def has_lost_rules(lab: Lab, name: Name) -> bool:
    return "fwmark" not in lab.exec(name, ["ip", "rule"]).stdout
