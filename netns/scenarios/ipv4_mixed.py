"""A container on c reaches b through a relay of the previous release, which has no IPv4 range.
b and c get their range before their upgrade.

b keeps its address through a reboot, a new key and its replacement. Then c gets ufw, and leaves."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.scenarios.doctor import install_ufw
from netns.steps import bridges, etcdcluster, mesh, replacing, tunnels
from netns.steps.bridges import PUBLISHED_PORT, RANGE, Place
from netns.steps.releases import install, upgrade

A, B, C, D = names(4)

NAME = "ipv4_mixed"
LINK = "5ms,0ms,0%"
IMAGE = "released"
LAYERS = ("ufw",)
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM, D: Nat.RANDOM}

CONTAINER = Place(C, "docker0")
OWN_PORT = 8001
UFW_FOR_KEEL = """
ufw allow 51820/udp
ufw allow in on keel0 proto tcp to any port 2379,2380,4780
ufw --force enable
"""
UFW_FOR_CONTAINERS = f"""
ufw allow in on docker0 to {RANGE}
ufw route allow in on docker0 out on keel0
ufw route allow in on keel0 out on docker0
"""
OPEN_CONNECTION = rf"""
exec 3<> /dev/tcp/$1/{OWN_PORT}
echo open
read
printf 'POST / HTTP/1.0\r\nContent-Length: 0\r\n\r\n' >&3
timeout 30 cat <&3
"""
REMAINS = "ip -4 route; nft list tables; cat /etc/hosts; ss -Hltn"


def run(lab: Lab, report: Report) -> None:
    paths = tunnels.join_through_first(lab, (A, B, C))
    etcdcluster.wait_for_voters(lab, (A, B, C))
    upgrade_with_range(lab, report)
    bridges.connect_container(lab, report, C, (B, C))
    paths.expect_path(report, B, C, A)
    bridges.expect_writes(lab, report, Place(A), "b.keel")
    bridges.expect_writes(lab, report, Place(B), "a.keel")
    address = bridges.address(lab, B)

    lab.reboot(B)
    bridges.serve(lab, Place(B))
    expect_b(lab, report, B, address)
    lab.exec(B, ["keel", "mesh", "rotate-key"])
    expect_b(lab, report, B, address)
    replace_b(lab, report)
    expect_b(lab, report, D, address)
    ufw(lab, report, address)

    etcdcluster.wait_for_voters(lab, (A, C, D))
    lab.exec(C, ["keel", "mesh", "leave", "--confirm", C])
    remains = lab.exec(C, ["sh", "-ec", REMAINS]).stdout
    is_clean = "10.77." not in remains and "inet keel" not in remains
    report.expect(is_clean, "c has left, and keeps no route, rule, name or socket in the range")


def upgrade_with_range(lab: Lab, report: Report) -> None:
    """Upgrade b and c while an IPv4 connection between them is open."""
    for name in (B, C):
        bridges.configure(lab, name, RANGE)
        bridges.serve(lab, Place(name), OWN_PORT)
    b, c = (bridges.address(lab, name) for name in (B, C))
    bridges.wait_until_open(lab, Place(C), b, OWN_PORT)
    with lab.popen(B, ["bash", "-ec", OPEN_CONNECTION, "client", c]) as client:
        assert client.stdout
        report.expect(client.stdout.readline() == "open\n", "b has a connection to c")
        upgrade(lab, report, B, C)
        bridges.expect_reaches(lab, report, Place(C), b, c, OWN_PORT)
        lab.exec(B, ["systemctl", "start", "keel-mesh-sync.service"])
        answer, _ = client.communicate("\n")
    report.expect("200 OK" in answer, "the connection has outlasted the upgrade of both ends")


def expect_b(lab: Lab, report: Report, appliance: Name, address: str) -> None:
    bridges.expect_reaches(lab, report, CONTAINER, address, bridges.address(lab, C))
    bridges.expect_writes(lab, report, CONTAINER, "b.keel")
    bridges.expect_reaches(lab, report, Place(appliance), "c.ipv4.keel", address, PUBLISHED_PORT)


def replace_b(lab: Lab, report: Report) -> None:
    replacing.bring_key(lab, A, replacing.create_key(lab, A, report.note))
    lab.kill(B)
    install(lab, D)
    bridges.edit_spec(lab, D, RANGE)
    bridges.serve(lab, Place(D))
    mesh.join(lab, D, replacing.replace(lab, A, [B], report.note)[B])


def ufw(lab: Lab, report: Report, address: str) -> None:
    """keel does not overrule the machine's firewall. The rules of docs/network.md open it."""
    own = bridges.address(lab, C)
    install_ufw(lab)
    lab.exec(C, ["sh", "-ec", UFW_FOR_KEEL])
    for target in (address, own):
        report.expect(not bridges.connects(lab, CONTAINER, target), f"ufw blocks {target}")
    lab.exec(C, ["sh", "-ec", UFW_FOR_CONTAINERS])
    expect_b(lab, report, D, address)
    bridges.expect_reaches(lab, report, CONTAINER, own, own)
