"""The doctor finds what cuts off a guest of a, and its hints work. The guest then outlasts a.

The faults are a forgotten setting, forwarding that is off, Docker's policy, and Tailscale's rules.
"""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import Family, Name, names
from netns.scenario import Report
from netns.steps import bridges, diagnosis, guests, mesh, replacing
from netns.steps.bridges import PORT, RANGE, Place

A, B, PHONE, NEW_A = names(4)
SERVERS = (B, A)

NAME = "doctor_guests"
LINK = "5ms,0ms,0%"
MEMBERS = 4
FAMILY = Family.IPV4
IMAGE = "ufw"  # for iptables

FILE = f"/etc/wireguard/{guests.INTERFACE}.conf"
HARDENING = "/etc/sysctl.d/90-hardening.conf"
SHARED_RANGE = "100.77.0.0/16"
TAILSCALE = """
iptables -N ts-input
iptables -I INPUT -j ts-input
iptables -A ts-input -s 100.101.102.103/32 -i lo -j ACCEPT
iptables -A ts-input -s 100.115.92.0/23 ! -i tailscale0 -j RETURN
iptables -A ts-input -s 100.64.0.0/10 ! -i tailscale0 -j DROP
iptables -A ts-input -i tailscale0 -j ACCEPT
iptables -A ts-input -p udp --dport 41641 -j ACCEPT
"""
GATEWAY = "gateway.example.org"


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, SERVERS)
    key = replacing.create_key(lab, B, report.note)
    bridges.serve(lab, Place(B))
    guests.prepare(lab, A, SERVERS)
    guests.add(lab, A, host=GATEWAY)
    point_name_at(lab, A)
    guests.connect(lab, A, PHONE)
    expect_reaches(lab, report, A)
    diagnosis.expect_results(lab, report, A, firewall="ok", bridges="ok")
    checks = [check["name"] for check in diagnosis.examine(lab, A)["checks"]]
    report.expect("memory" in checks and "sockets" not in checks, "this kernel closes connections")
    unlisted(lab, report)
    hardening(lab, report)
    forward_policy(lab, report)
    tailscale(lab, report)
    replacement(lab, report, key)


def unlisted(lab: Lab, report: Report) -> None:
    bridges.configure(lab, A, RANGE)
    expect_cut_off(lab, report)
    found = diagnosis.expect_first(lab, report, A, "guests-blocked")
    bridges.edit_spec(lab, A, RANGE, [guests.INTERFACE])
    found.type("keel spec apply")
    expect_reaches(lab, report, A)


def hardening(lab: Lab, report: Report) -> None:
    lab.put(A, HARDENING, "net.ipv4.ip_forward = 0\n")
    lab.exec(A, ["systemctl", "restart", "systemd-sysctl"])
    expect_cut_off(lab, report)
    found = diagnosis.expect_first(lab, report, A, "forwarding-off")
    found.type("sysctl")
    expect_reaches(lab, report, A)
    lines = lab.exec(A, ["sh", "-c", found.command("grep")], check=False).stdout
    report.expect(HARDENING in lines, "the hint shows the file that has turned forwarding off")
    diagnosis.expect_results(lab, report, A, bridges="ok")


def forward_policy(lab: Lab, report: Report) -> None:
    lab.exec(A, ["iptables", "--policy", "FORWARD", "DROP"])
    expect_cut_off(lab, report)
    diagnosis.expect_first(lab, report, A, "firewall-forward").type("iptables")
    expect_reaches(lab, report, A)
    diagnosis.expect_results(lab, report, A, bridges="unknown")


def tailscale(lab: Lab, report: Report) -> None:
    """The filter is first on b only, so that b counts a drop, and then on both members."""
    configure(lab, SHARED_RANGE)
    diagnosis.expect_results(lab, report, A, firewall="ok")
    lab.exec(B, ["sh", "-ec", TAILSCALE])
    diagnosis.expect_results(lab, report, A, firewall="unknown")
    diagnosis.expect_first(lab, report, B, "firewall-ipv4")
    lab.exec(A, ["sh", "-ec", TAILSCALE])
    found = diagnosis.expect_first(lab, report, A, "firewall-ipv4")
    report.expect(RANGE in found.hint, "the hint names another range")
    configure(lab, RANGE)
    diagnosis.expect_results(lab, report, A, firewall="ok")


def replacement(lab: Lab, report: Report, key: str) -> None:
    copy = lab.exec(A, ["cat", FILE]).stdout
    lab.kill(A)
    replacing.bring_key(lab, B, key)
    said: list[str] = []
    tokens = replacing.replace(lab, B, [A], said.append)
    report.expect(any("docs/guests.md" in line for line in said), "`replace` mentions the guests")
    mesh.join(lab, NEW_A, tokens[A])
    lab.put(NEW_A, FILE, copy)
    guests.type_example(lab, NEW_A, "chmod 600")
    bridges.configure(lab, NEW_A, RANGE, [guests.INTERFACE])
    point_name_at(lab, NEW_A)
    lab.exec(PHONE, ["wg-quick", "down", "mesh"])
    guests.start_tunnel(lab, PHONE)
    expect_reaches(lab, report, NEW_A)


def configure(lab: Lab, network: str) -> None:
    bridges.configure(lab, B, network)
    bridges.configure(lab, A, network, [guests.INTERFACE])
    lab.exec(B, ["keel", "mesh", "sync"], check=False)


def point_name_at(lab: Lab, member: Name) -> None:
    lab.put(PHONE, "/etc/hosts", f"127.0.0.1 localhost\n{lab.address(member)} {GATEWAY}\n")


def expect_reaches(lab: Lab, report: Report, through: Name) -> None:
    target, seen_as = (bridges.address(lab, name) for name in (B, through))
    bridges.expect_reaches(lab, report, Place(PHONE), target, seen_as)


def expect_cut_off(lab: Lab, report: Report) -> None:
    is_open = bridges.connects(lab, Place(PHONE), bridges.address(lab, B), PORT)
    report.expect(not is_open, "the guest is cut off")
