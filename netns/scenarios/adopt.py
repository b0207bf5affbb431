"""A wg-quick mesh of a hub, two spokes and a laptop is adopted by the commands of docs/install.md.

Only wg0's port is open, so etcd's cluster forms inside wg0. The laptop loses no ping, and wg0 does
not change. Then the port is opened, and one spoke retires wg0 as the manual describes.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import INTERFACE, WIREGUARD_PORT, Name, names
from netns.scenario import Report
from netns.scenarios.accept import expect_full_packets
from netns.steps import etcdcluster, manual, mesh

NAME = "adopt"
LINK = "5ms,0ms,0%"
MEMBERS = 4
PACKAGED_SPEC = True

EVERYONE = names(4)
A, B, C, LAPTOP = EVERYONE
SERVERS = (A, B, C)
MANUAL = Path(__file__).parents[2] / "docs" / "install.md"
PINGS = "/root/pings"
INCOMPLETE = 4

HUB = """\
[Interface]
PrivateKey = {private}
Address = {address}/24
ListenPort = {port}
PostUp = sysctl -q net.ipv4.ip_forward=1
"""
HUB_PEER = """
[Peer]
PublicKey = {public}
PresharedKey = {preshared}
AllowedIPs = {address}/32
"""
SPOKE = """\
[Interface]
PrivateKey = {private}
Address = {address}/24
{listen}

[Peer]
PublicKey = {hub}
PresharedKey = {preshared}
Endpoint = {endpoint}
AllowedIPs = 10.8.0.0/24
PersistentKeepalive = 25
"""
FIREWALL = """\
table inet outside {{
  chain input {{
    type filter hook input priority filter;
    iifname "{interface}" {wg0_packets} accept
    iifname "{interface}" meta l4proto udp drop
  }}
}}
"""
WG0_STATE = """
sha256sum /etc/wireguard/wg0.conf
systemctl show --property=InvocationID,ActiveState wg-quick@wg0
wg showconf wg0 | grep -v Endpoint | sort | sha256sum
ip -o link show dev wg0; ip -o address show dev wg0; ip route show table all dev wg0
"""


def run(lab: Lab, report: Report) -> None:
    start_old_mesh(lab)
    before = wg0_states(lab)
    start_pings(lab)

    taken = lab.exec(A, ["keel", "mesh", "create", "--json"], check=False)
    refused = (taken.returncode, json.loads(taken.stdout).get("code")) == (INCOMPLETE, "port-taken")
    report.expect(refused, "without adopt, create finds its port in use")
    adopt_servers(lab, report)
    mesh.wait_until_whole(lab, SERVERS)
    etcdcluster.wait_for_voters(lab, SERVERS)
    etcdcluster.expect_one_cluster(lab, report, SERVERS, "adopted")
    for source, target in ((A, B), (A, C), (B, C)):
        expect_full_packets(lab, report, source, target)
    expect_report(lab, report)
    report.expect(wg0_states(lab) == before, "wg0 has not changed on any server")

    retire_wg0_on_c(lab, report)
    expect_no_lost_ping(lab, report)


def address_on_wg0(name: Name) -> str:
    return f"10.8.0.{EVERYONE.index(name) + 1}"


def start_old_mesh(lab: Lab) -> None:
    """Start wg-quick everywhere, behind firewalls that let in only the packets of wg0."""

    def new_key() -> str:
        return lab.exec(A, ["wg", "genkey"]).stdout.strip()

    private = {name: new_key() for name in EVERYONE}
    public = {
        name: lab.exec(A, ["wg", "pubkey"], input=key).stdout.strip()
        for name, key in private.items()
    }
    files = {A: HUB.format(private=private[A], address=address_on_wg0(A), port=WIREGUARD_PORT)}
    for name in (B, C, LAPTOP):
        shared = {"address": address_on_wg0(name), "preshared": new_key()}
        files[A] += HUB_PEER.format(public=public[name], **shared)
        files[name] = SPOKE.format(
            private=private[name],
            listen=f"ListenPort = {WIREGUARD_PORT}" if name == B else "",
            hub=public[A],
            endpoint=f"{lab.address(A)}:{WIREGUARD_PORT}",
            **shared,
        )
    to_hub = f"udp dport {WIREGUARD_PORT}"
    from_hub = f"ip saddr {lab.address(A)} udp sport {WIREGUARD_PORT}"
    for name, text in files.items():
        rules = FIREWALL.format(interface=INTERFACE, wg0_packets=to_hub if name == A else from_hub)
        lab.exec(name, ["nft", "-f", "-"], input=rules)
        lab.put(name, "/etc/wireguard/wg0.conf", text, mode=0o600)
        lab.exec(name, ["systemctl", "enable", "--now", "wg-quick@wg0"])


def wg0_states(lab: Lab) -> list[str]:
    return [lab.exec(name, ["sh", "-euc", WG0_STATE]).stdout for name in SERVERS]


def commands_of_manual(heading: str, prompt: str) -> list[str]:
    """Return the commands that a section of the manual shows with this prompt."""
    section = manual.read(MANUAL).partition(f"\n### {heading}\n")[2].partition("\n##")[0]
    commands = re.findall(rf"^ *{prompt}# (.+)$", section, flags=re.MULTILINE)
    assert commands, heading
    return commands


def adopt_servers(lab: Lab, report: Report) -> None:
    *first_steps, invite = commands_of_manual("Adopt the servers", A)
    adopt, join = commands_of_manual("Adopt the servers", B)
    for command in first_steps:
        report.note(f"a# {command}\n{lab.exec(A, command.split()).stdout}")
    for name in (B, C):
        token = lab.exec(A, invite.split()).stdout
        report.note(f"{name}# {adopt}\n{lab.exec(name, adopt.split()).stdout}")
        joined = lab.exec(name, [*join.split(), "--token-file", "-"], input=token)
        report.expect("keel mesh accept" not in joined.stderr, f"{name}# {join}\n{joined.stdout}")


def expect_report(lab: Lab, report: Report) -> None:
    (command,) = commands_of_manual("See what still needs wg0", A)
    for name in (A, B):
        report.note(f"{name}# {command}\n{lab.exec(name, command.split()).stdout}")
    usage = json.loads(lab.exec(A, [*command.split(), "--json"]).stdout)
    members = {peer["allowed"][0]: peer["members"] for peer in usage["peers"]}
    wanted = {"10.8.0.2/32": [B], "10.8.0.3/32": [C], "10.8.0.4/32": []}
    report.expect(members == wanted, f"the hub tells the laptop from the members: {members}")
    every_link = [[A, B], [A, C], [B, C]]
    report.expect(usage["links"] == every_link, f"the links inside wg0: {usage['links']}")


def retire_wg0_on_c(lab: Lab, report: Report) -> None:
    """The hub's port is opened. b still drops keel's port, so its links stay inside wg0."""
    for name in (A, C):
        lab.exec(name, ["nft", "delete", "table", "inet", "outside"])
    (stop,) = commands_of_manual("Retire wg0", C)
    lab.exec(C, stop.split())
    report.note(f"c# {stop}")
    expect_full_packets(lab, report, C, A)
    expect_full_packets(lab, report, C, B)
    mesh.wait_until_whole(lab, SERVERS)
    lab.exec(C, ["sed", "-i", r"s/endpoints: \[.*/endpoints: []/", "/etc/keel/spec.yaml"])
    lab.exec(C, ["keel", "spec", "apply"])
    etcdcluster.expect_one_cluster(lab, report, SERVERS, "retired")


def start_pings(lab: Lab) -> None:
    """The laptop pings b through the hub, five times a second."""
    ping = ["ping", "-n", "-i", "0.2", address_on_wg0(B)]
    lab.exec(LAPTOP, [*ping, "-c", "1", "-w", "60"])
    output = f"--property=StandardOutput=file:{PINGS}"
    lab.exec(LAPTOP, ["systemd-run", "--quiet", output, *ping])


def answered_pings(lab: Lab) -> set[int]:
    text = lab.exec(LAPTOP, ["cat", PINGS]).stdout
    return {int(number) for number in re.findall(r"icmp_seq=(\d+) ttl=", text)}


def expect_no_lost_ping(lab: Lab, report: Report) -> None:
    """Wait for further replies first, so that an outage at the end cannot go unnoticed."""
    last = max(answered_pings(lab))
    lab.wait(lambda: max(answered_pings(lab)) > last + 5, PATIENCE_SECONDS, "further replies")
    answered = answered_pings(lab)
    lost = sorted(set(range(1, last + 2)) - answered)
    report.expect(not lost, f"the laptop lost {len(lost)} of {last + 1} pings {lost[:20]}")
