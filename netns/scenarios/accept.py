"""A founder behind NAT invites a node with a public address. The join prints a command, and that
command on the founder completes the join. The two members find each other again after a reboot.

Then a node behind 1:1 NAT joins, and a node for which the founder is already waiting."""

from __future__ import annotations

import subprocess

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import WIREGUARD_PORT, Mode, Name, Nat, names
from netns.scenario import Failed, Report
from netns.steps import etcdcluster, mesh

NAME = "accept"
LINK = "125ms,12.5ms,1%"
MODE = Mode.CLOUD
MEMBERS = 4

A, B, C, D = names(4)
NAT = {A: Nat.RANDOM, C: Nat.ONE_TO_ONE}
FULL_PAYLOAD = 1232  # This fills a packet of 1280 bytes.


def run(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    invited = lab.exec(A, ["keel", "mesh", "invite"])
    report.expect("only private addresses" in invited.stderr, f"a: {invited.stderr}")

    join = start_join(lab, B, invited.stdout.strip())
    command = printed_command(join)
    report.expect(lab.address(B) in command, f"b prints: {command}")
    accepted = lab.exec(A, ["sh", "-c", command]).stdout.strip()
    report.expect(accepted == "Added b to the mesh.", f"a: {accepted}")
    expect_joined(report, join, B)
    expect_full_packets(lab, report, B, A)

    lab.reboot(A)
    expect_full_packets(lab, report, B, A)
    behind_one_to_one(lab, report)
    accepted_in_advance(lab, report)


def behind_one_to_one(lab: Lab, report: Report) -> None:
    join = start_join(lab, C, mesh.invite(lab, A))
    printed = printed_command(join)
    private = lab.machine(C).node.private
    report.expect(private in printed, f"c knows only its private address: {printed}")
    lab.exec(A, ["sh", "-c", printed.replace(private, lab.address(C))])
    expect_joined(report, join, C)
    expect_full_packets(lab, report, C, A)


def accepted_in_advance(lab: Lab, report: Report) -> None:
    token = mesh.invite(lab, A)
    endpoint = f"{lab.address(D)}:{WIREGUARD_PORT}"
    waiting = lab.popen(A, ["keel", "mesh", "accept", mesh.invite_of(token), endpoint])
    mesh.join(lab, D, token)
    output, errors = waiting.communicate(timeout=mesh.JOIN_SECONDS)
    report.expect(waiting.returncode == 0, f"a: {output or errors}")
    expect_full_packets(lab, report, D, A)


def start_join(lab: Lab, name: Name, token: str) -> subprocess.Popen[str]:
    """Start a join on a terminal, where it keeps trying for ten minutes."""
    lab.put(name, "/root/token", token, mode=0o600)
    command = "TERM=dumb keel mesh join --token-file /root/token"
    return lab.popen(name, ["script", "--quiet", "--return", "--command", command, "/dev/null"])


def printed_command(join: subprocess.Popen[str]) -> str:
    """Read a running join's output up to the command for the inviter. Raises Failed."""
    assert join.stdout
    lines = []
    for line in join.stdout:
        if line.strip().startswith("keel mesh accept "):
            return line.strip()
        lines.append(line)
    raise Failed(f"the join ended without a command for the inviter: {''.join(lines)}")


def expect_joined(report: Report, join: subprocess.Popen[str], name: Name) -> None:
    output, _ = join.communicate(timeout=PATIENCE_SECONDS)
    joined = join.returncode == 0 and f"Joined the mesh as {name}." in output
    report.expect(joined, f"the running join of {name} has finished{'' if joined else output}")


def expect_full_packets(lab: Lab, report: Report, source: Name, target: Name) -> None:
    address = etcdcluster.address(lab, target)
    ping = ["ping", "-c", "1", "-W", "2", "-M", "do", "-s", str(FULL_PAYLOAD), address]
    what = f"a full-size packet from {source} to {target}"
    seconds = lab.wait(
        lambda: lab.exec(source, ping, check=False).returncode == 0, PATIENCE_SECONDS, what
    )
    report.note(f"{what} is answered after {seconds:.0f} s")
