"""Cuts off a guest of a, and types the hints with which the doctor cures that.

The faults are a forgotten setting, forwarding that is off, Docker's policy, and Tailscale's rules.
"""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import bridges, diagnosis, guests
from netns.steps.bridges import PORT, RANGE, Place

A, B, C, PHONE = names(4)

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
RESET_FILTER = "iptables --policy FORWARD ACCEPT; iptables --flush; iptables --delete-chain"


def cause_and_cure(lab: Lab, report: Report) -> None:
    """The phone is a guest of a, and b has the service of `bridges.serve`."""
    expect_reaches(lab, report)
    diagnosis.expect_results(lab, report, A, firewall="ok", bridges="ok")
    checks = [check["name"] for check in diagnosis.examine(lab, A)["checks"]]
    report.expect("memory" in checks and "sockets" not in checks, "this kernel closes connections")
    unlisted(lab, report)
    hardening(lab, report)
    forward_policy(lab, report)
    tailscale(lab, report)
    for name in (A, B):
        lab.exec(name, ["sh", "-ec", RESET_FILTER])
    diagnosis.expect_results(lab, report, A, firewall="ok")


def unlisted(lab: Lab, report: Report) -> None:
    bridges.configure(lab, A, RANGE)
    expect_cut_off(lab, report)
    found = diagnosis.expect_first(lab, report, A, "guests-blocked")
    bridges.edit_spec(lab, A, RANGE, [guests.INTERFACE])
    found.type("keel spec apply")
    expect_reaches(lab, report)


def hardening(lab: Lab, report: Report) -> None:
    lab.put(A, HARDENING, "net.ipv4.ip_forward = 0\n")
    lab.exec(A, ["systemctl", "restart", "systemd-sysctl"])
    expect_cut_off(lab, report)
    found = diagnosis.expect_first(lab, report, A, "forwarding-off")
    found.type("sysctl")
    expect_reaches(lab, report)
    lines = lab.exec(A, ["sh", "-c", found.command("grep")], check=False).stdout
    report.expect(HARDENING in lines, "the hint shows the file that has turned forwarding off")
    diagnosis.expect_results(lab, report, A, bridges="ok")
    lab.exec(A, ["rm", HARDENING])


def forward_policy(lab: Lab, report: Report) -> None:
    lab.exec(A, ["iptables", "--policy", "FORWARD", "DROP"])
    expect_cut_off(lab, report)
    diagnosis.expect_first(lab, report, A, "firewall-forward").type("iptables")
    expect_reaches(lab, report)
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
    expect_reaches(lab, report)
    diagnosis.expect_results(lab, report, A, firewall="unknown")  # The filter is still there.


def configure(lab: Lab, network: str) -> None:
    for name in (B, C):
        bridges.configure(lab, name, network)
    bridges.configure(lab, A, network, [guests.INTERFACE])
    lab.exec(B, ["keel", "mesh", "sync"], check=False)


def expect_reaches(lab: Lab, report: Report) -> None:
    target, seen_as = (bridges.address(lab, name) for name in (B, A))
    bridges.expect_reaches(lab, report, Place(PHONE), target, seen_as)


def expect_cut_off(lab: Lab, report: Report) -> None:
    is_open = bridges.connects(lab, Place(PHONE), bridges.address(lab, B), PORT)
    report.expect(not is_open, "the guest is cut off")
