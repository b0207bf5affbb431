"""b and c meet through a. Small MTUs, firewalls and a restart of nftables disturb the traffic.

keel must either carry the traffic, or name the cause with a hint that works.
"""

from __future__ import annotations

import time
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.router import Router
from netns.network.topology import INTERFACE, Family, Name, Nat, names
from netns.scenario import Report
from netns.scenarios.doctor import install_ufw, shell
from netns.steps import batches, etcdcluster, hints, mesh, tunnels
from netns.steps.diagnosis import (
    DOCTOR,
    add_copies,
    examine,
    expect_doubt,
    expect_first,
    expect_results,
)
from netns.steps.tunnels import Tunnels

A, B, C = EVERYONE = names(3)

NAME = "traffic_relayed"
LINK = "5ms,0ms,0%"
LAYERS = ("ufw",)
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}

LARGE_WRITE = f"""
head -c 270000 /dev/zero | tr '\\0' x | ({etcdcluster.ETCDCTL})
"""
FILE_BYTES = 4_000_000
SERVE = f"""
mkdir /run/served; head -c {FILE_BYTES} /dev/urandom >/run/served/file
systemd-run -q python3 -m http.server --bind :: --directory /run/served 8000
until ss -Hltn 'sport = :8000' | grep -q .; do sleep 0.2; done
"""
DOWNLOAD = "import sys, urllib.request as web; print(len(web.urlopen(sys.argv[1]).read()))"
DOWNLOAD_SECONDS = 30  # A stalled download would take several minutes.
STALL_SECONDS = 10
FILTER = """\
table inet filter {{
  set friends {{ type ipv6_addr; elements = {{ {friends} }}; }}
  chain input {{
    type filter hook input priority filter; policy drop;
    iifname lo accept
    {rules}
  }}
}}
"""
STATEFUL = "ct state established,related accept"
MESH_PORTS = "iifname keel0 tcp dport { 2379, 2380, 4780 } accept"


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    add_copies(lab, report, A)
    expect_healthy(lab, report, *EVERYONE)
    report.note(f"b# keel mesh doctor\n{lab.exec(B, DOCTOR).stdout}")
    if lab.backends()["wireguard"] == "wireguard-go":  # The kernel's WireGuard sends no batches.
        hints.run_steps(lab, report, small_mtu_appears)
    hints.run_steps(
        lab,
        report,
        known_mtu,
        *(port_on_one_interface, port_for_one_address, named_set, no_replies),
        *(nftables_restarts, ufw_without_ipv6),
    )


def expect_healthy(lab: Lab, report: Report, *members: Name) -> None:
    """b and c keep the advice about their relay."""
    for name in members:
        expect_results(lab, report, name, routes="ok", firewall="ok", udp="ok", status="ok")
        codes = {finding["code"] for finding in examine(lab, name)["findings"]}
        report.expect(codes <= {"path-relayed"}, f"{name} has no other finding: {codes}")


def downloads(lab: Lab, source: Name, target: Name, seconds: int = DOWNLOAD_SECONDS) -> bool:
    url = f"http://[{etcdcluster.address(lab, source)}]:8000/file"
    argv = ["timeout", str(seconds), "python3", "-c", DOWNLOAD, url]
    return lab.exec(target, argv, check=False).stdout == f"{FILE_BYTES}\n"


def expect_download(lab: Lab, report: Report, source: Name, target: Name, when: str) -> None:
    begun = time.monotonic()
    is_complete = downloads(lab, source, target)
    took = time.monotonic() - begun
    report.expect(is_complete, f"{when}: {source} sends 4 MB to {target} in {took:.1f} s")


def expect_batches(lab: Lab, report: Report, *wanted: Name) -> None:
    found = tuple(name for name in EVERYONE if batches.are_allowed(lab, name))
    report.expect(found == wanted, f"the members that send batches: {', '.join(found) or 'none'}")


def rejected_batches(lab: Lab, name: Name) -> int:
    return lab.journal(name, "--unit=keel-wireguard@keel0").count("Failed to send data packets")


def small_mtu_appears(lab: Lab, report: Report) -> None:
    """One member after the other gets a small MTU, and only that member stops its batches."""
    found = Tunnels(lab, EVERYONE)
    for name in (B, C):
        shell(lab, SERVE, name)
    batches.wait_until_allowed(lab, *EVERYONE)
    expect_download(lab, report, B, C, "MTU 1500")
    expect_batches(lab, report, A, B, C)

    shell(lab, f"ip link set {INTERFACE} mtu 1400", A)
    expect_download(lab, report, B, C, "MTU 1400 on the relay")
    expect_batches(lab, report, B, C)

    router = Router(node=lab.machine(B).node, anchor_pid=lab.state().anchor_pid)
    router.set_mtu(1400)
    found.carries(B, C)  # The router answers this ping with ICMP, but it would fragment a batch.
    expect_download(lab, report, B, C, "MTU 1400 on b's router")
    expect_batches(lab, report, C)
    router.set_mtu(1500)

    tunnels.stop_keel(lab, C)
    for name in (A, C):  # c's interface would silently drop a's larger packets.
        shell(lab, f"ip link set {INTERFACE} mtu 1280", name)
    is_stalled = not downloads(lab, C, A, STALL_SECONDS) and rejected_batches(lab, C) > 0
    report.expect(is_stalled, "MTU 1280 on c: without keel, the kernel rejects c's batches")
    shell(lab, "systemctl start keel-channel.service keel-mesh-sync.timer", C)
    expect_download(lab, report, C, A, "keel runs again")

    shell(lab, "systemctl restart keel-wireguard@keel0", C)
    found.wait_for_path(B, C, A)
    expect_download(lab, report, C, B, "wireguard-go has restarted")
    expect_batches(lab, report)


def known_mtu(lab: Lab, report: Report) -> None:
    """1400 bytes are too few for a relayed packet, and 1280 bytes also for a direct packet.

    b becomes the leader, so that the writes also travel between b and c. After the previous step,
    no member sends batches.
    """
    (status,) = etcdcluster.query(lab, B, "endpoint", "status")
    new_leader = f"{status['Status']['header']['member_id']:x}"
    for name in EVERYONE:  # Only the leader accepts the command.
        etcdcluster.etcdctl(lab, name, "move-leader", new_leader, check=False)
    (status,) = etcdcluster.query(lab, B, "endpoint", "status")
    report.expect(f"{status['Status']['leader']:x}" == new_leader, "b is the leader")
    rejected = {name: rejected_batches(lab, name) for name in EVERYONE}
    for mtu in (1400, 1280, 1500):
        for name in EVERYONE:
            shell(lab, f"ip link set {INTERFACE} mtu {mtu}", name)
        for name in EVERYONE if mtu < 1500 else ():
            argv = ["sh", "-c", LARGE_WRITE, "sh", "--command-timeout=20s", "put", f"large-{mtu}"]
            reply = lab.exec(name, argv, check=False)
            report.expect(reply.stdout == "OK\n", f"MTU {mtu}: {name} writes 270 kB {reply.stderr}")
    for name in EVERYONE:
        report.expect(
            rejected_batches(lab, name) == rejected[name], f"{name} has sent every packet"
        )


def filter_input(lab: Lab, *rules: str) -> None:
    """Give c a firewall that drops by default. Only a is in the set `friends`."""
    text = FILTER.format(friends=etcdcluster.address(lab, A), rules="\n".join(rules))
    lab.exec(C, ["nft", "-f", "-"], input=text)


def fix_by_hint(lab: Lab, report: Report, code: str) -> None:
    expect_first(lab, report, C, code).type("nft insert")
    expect_healthy(lab, report, C)
    shell(lab, "nft delete table inet filter")


def port_on_one_interface(lab: Lab, report: Report) -> None:
    filter_input(lab, f"iifname {INTERFACE} udp dport 51820 accept", STATEFUL, MESH_PORTS)
    fix_by_hint(lab, report, "firewall-udp")


def port_for_one_address(lab: Lab, report: Report) -> None:
    """The rules alone do not show that relayed packets have another source.

    After the fix, the port is still closed to a new peer.
    """
    filter_input(lab, f"ip saddr {lab.address(A)} udp dport 51820 accept", STATEFUL, MESH_PORTS)
    expect_first(lab, report, C, "firewall-udp").type("nft insert")
    expect_doubt(lab, report, C, "inet filter input").type("nft insert")
    expect_healthy(lab, report, C)
    shell(lab, "nft delete table inet filter")


def named_set(lab: Lab, report: Report) -> None:
    """The set lacks b, whose open connections keep working."""
    filter_input(lab, "udp dport 51820 accept", STATEFUL, f"ip6 saddr @friends {MESH_PORTS}")
    fix_by_hint(lab, report, "firewall-mesh")


def no_replies(lab: Lab, report: Report) -> None:
    filter_input(lab, "udp dport 51820 accept", MESH_PORTS)
    fix_by_hint(lab, report, "firewall-mesh")


def nftables_restarts(lab: Lab, report: Report) -> None:
    """The sync would load the tables too, so it is stopped."""
    found = Tunnels(lab, EVERYONE)
    sync = "keel-mesh-sync.timer keel-mesh-sync.service"
    shell(lab, f"systemctl mask --runtime --now {sync}", A)
    lab.put(A, "/etc/nftables.conf", "flush ruleset\n")
    for verb in ("start", "restart", "stop"):
        shell(lab, f"systemctl {verb} nftables", A)
        took = lab.wait(partial(found.carries, B, C), PATIENCE_SECONDS, "a to relay again")
        report.note(f"{verb} of nftables: a relays again after {took:.1f} s")
    shell(lab, "nft flush ruleset", A)
    warning = hints.expect_raised(lab, report, A, "firewall-unloaded")
    shell(lab, f"systemctl unmask --runtime {sync}", A)
    warning.type("keel mesh up")
    warning.expect_cleared()
    shell(lab, f"systemctl start {sync}", A)
    expect_healthy(lab, report, A)


def ufw_without_ipv6(lab: Lab, report: Report) -> None:
    install_ufw(lab)
    shell(lab, "sed -i 's/^IPV6=.*/IPV6=no/' /etc/default/ufw")
    shell(lab, "ufw allow 51820/udp; ufw --force enable")
    expect_first(lab, report, C, "firewall-mesh").type("sed -i")
    expect_first(lab, report, C, "firewall-mesh").type("ufw allow")
    expect_healthy(lab, report, C)
