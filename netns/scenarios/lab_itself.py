"""The lab itself works: delays, loss, cuts, power cuts, and two labs side by side."""

import statistics

from netns.machines.lab import Lab
from netns.network.topology import INTERFACE, Name, Quality, names, node
from netns.scenario import STANDARD, Report, measure_link, ping, wait_for_standard_link

NAME = "lab_itself"
LINK = "125ms,12.5ms,1%"

A, B, C = names(3)
TO_B = node(B).hosts
PING_HEADERS = 28


def run(lab: Lab, report: Report) -> None:
    for name in (A, B, C):
        verdict = lab.exec(
            name, ["systemctl", "is-system-running", "--wait"], check=False
        ).stdout.strip()
        report.expect(verdict == "running", f"{name} is {verdict}")
    cuts(lab, report)
    qualities(lab, report)
    first_packets(lab, report)
    narrow_direction(lab, report)
    old_address(lab, report)
    power(lab, report)
    set_while_off(lab, report)
    second_lab(lab, report)


def cuts(lab: Lab, report: Report) -> None:
    lab.cut(B)
    for address in TO_B:
        report.expect(not ping(lab, A, address, 10).times_ms, f"cut: nothing reaches {address}")
    report.expect(bool(ping(lab, A, node(C).hosts[0], 10).times_ms), "cut: a still reaches c")
    lab.heal(B)
    for address in TO_B:
        pings = ping(lab, A, address, 100)
        report.expect(len(pings.times_ms) > 80, f"healed: {address}: {pings}")
    lab.set_direction(A, B, Quality(cut=True))
    report.expect(not ping(lab, B, node(A).hosts[0], 5).times_ms, "one direction cut: no answer")
    lab.set_direction(A, B, STANDARD)


def qualities(lab: Lab, report: Report) -> None:
    lab.set_link(B, Quality(loss_percent=20))
    pings = ping(lab, A, TO_B[0], 500, interval=0.005)
    report.expect(28 < pings.loss_percent < 44, f"20 % each way, 36 % both: {pings}")
    lab.set_link(B, Quality(mtu=1280))
    large = ["ping", "-c", "3", "-i", "0.1", "-W", "1", "-s", "1400", TO_B[0]]
    report.expect(lab.exec(A, large, check=False).returncode == 1, "large packets are dropped")
    report.expect(bool(ping(lab, A, TO_B[0], 3).times_ms), "small packets arrive")
    lab.set_link(B, STANDARD)
    lab.move(B, 77)
    moved = node(B, host=77).hosts[0]
    report.expect(bool(ping(lab, A, moved, 10).times_ms), f"b moved to {moved}")
    report.expect(not ping(lab, A, TO_B[0], 10).times_ms, "b's old address does not respond")
    lab.move(B, 0)
    wait_for_standard_link(lambda: measure_link(lab, (A, B, C)), report)


def first_packets(lab: Lab, report: Report) -> None:
    """With ARP or neighbor discovery, the first round trip would take twice as long."""
    lab.set_link(B, Quality(delay_ms=400))
    lab.move(B, 78)
    for address in node(B, host=78).hosts:
        pings = ping(lab, A, address, 1)
        is_prompt = any(795 <= time < 1600 for time in pings.times_ms)
        report.expect(is_prompt, f"the first packet to {address} takes one round trip: {pings}")
    lab.move(B, 0)


def narrow_direction(lab: Lab, report: Report) -> None:
    lab.set_link(B, Quality())
    lab.set_direction(A, B, Quality(mtu=1280))

    def arrives(source: Name, size: int) -> bool:
        argv = ["ping", "-c", "1", "-W", "2", "-s", str(size - PING_HEADERS), TO_B[0]]
        return lab.exec(source, argv, check=False).returncode == 0

    report.expect(arrives(A, 1280) and not arrives(A, 1281), "the MTU from a to b is 1280")
    report.expect(arrives(C, 1500), "the MTU from c to b is still 1500")


def old_address(lab: Lab, report: Report) -> None:
    """A machine may still use the address that it has lost, as a sticky NAT router does."""
    lab.set_link(B, Quality())
    report.expect(bool(ping(lab, A, TO_B[0], 1).times_ms), "a has just reached b")
    lab.move(B, 79)
    lab.exec(B, ["ip", "address", "add", TO_B[0], "dev", INTERFACE])
    report.expect(not ping(lab, A, TO_B[0], 3).times_ms, "b gets nothing for its old address")
    lab.move(B, 0)
    lab.set_link(B, STANDARD)


def set_while_off(lab: Lab, report: Report) -> None:
    lab.kill(B, C)
    lab.set_link(C, Quality(delay_ms=300))
    lab.cut(B)
    for name in (C, B):
        lab.start(name)
    pings = ping(lab, A, lab.address(C), 3)
    report.expect(min(pings.times_ms, default=0) >= 595, f"a delay set while off holds: {pings}")
    report.expect(not ping(lab, A, TO_B[0], 5).times_ms, "a cut made while off holds")
    lab.heal(B)


def power(lab: Lab, report: Report) -> None:
    lab.exec(C, ["sh", "-c", "echo kept > /root/file; nft add table inet gone"])
    lab.kill(C)
    report.expect(not lab.running(C), "killed: off")
    report.expect(not ping(lab, A, node(C).hosts[0], 5).times_ms, "killed: no answer")
    lab.start(C)
    report.expect(lab.exec(C, ["cat", "/root/file"]).stdout == "kept\n", "started: same disk")
    report.expect(lab.exec(C, ["nft", "list", "tables"]).stdout == "", "started: no old nftables")
    boots = lab.exec(C, ["journalctl", "--list-boots"]).stdout
    report.expect("\n -1 " in boots and " -2 " not in boots, "two boots in the journal")


def second_lab(lab: Lab, report: Report) -> None:
    with Lab(f"{lab.instance}-2") as other:
        other.up(members=2)
        pings = ping(other, A, TO_B[0], 100, interval=0.01)
        near = statistics.median(pings.times_ms) < 50 and not pings.loss_percent
        report.expect(near, f"another lab: {pings}")
        other.cut(B)
        report.expect(bool(ping(lab, A, TO_B[0], 10).times_ms), "the other lab's cut has no effect")
    report.expect(bool(ping(lab, A, TO_B[0], 10).times_ms), "this lab outlives the other lab")
