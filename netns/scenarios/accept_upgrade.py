"""The fallback join with keel 0.2, and with a cloud machine behind 1:1 NAT.

The founder is behind NAT and has no `keel mesh accept`. After its upgrade, the command works with
the old token. Then the founder connects to a node of keel 0.2, which prints no command.
"""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import WIREGUARD_PORT, Mode, Nat, names
from netns.scenario import Report
from netns.scenarios import accept
from netns.scenarios.mixed import install
from netns.steps import mesh

NAME = "accept_upgrade"
LINK = "5ms,0ms,0%"
MODE = Mode.CLOUD
IMAGE = "released-0.2"

A, B, C = names(3)
NAT = {A: Nat.MASQUERADE, B: Nat.ONE_TO_ONE}
USAGE = 2


def run(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    token = mesh.invite(lab, A)
    install(lab, B)
    join = accept.start_join(lab, B, token)
    printed = accept.printed_command(join)
    private = lab.machine(B).node.private
    report.expect(private in printed, f"b knows only its private address: {printed}")
    command = ["sh", "-c", printed.replace(private, lab.address(B))]

    unknown = lab.exec(A, command, check=False)
    report.expect(unknown.returncode == USAGE, f"a of keel 0.2: {unknown.stderr}")
    install(lab, A)
    report.note(f"a after its upgrade: {lab.exec(A, command).stdout.strip()}")
    accept.expect_joined(report, join, B)
    accept.expect_full_packets(lab, report, B, A)

    token = mesh.invite(lab, A)
    endpoint = f"{lab.address(C)}:{WIREGUARD_PORT}"
    waiting = lab.popen(A, ["keel", "mesh", "accept", mesh.invite_of(token), endpoint])
    mesh.join(lab, C, token)
    output, errors = waiting.communicate(timeout=mesh.JOIN_SECONDS)
    report.expect(waiting.returncode == 0, f"c has keel 0.2: {output or errors}")
    accept.expect_full_packets(lab, report, C, A)
