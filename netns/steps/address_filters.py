"""Tests that the kernel enforces a unit's IPAddressDeny=, which systemd skips without BPF."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster

SEND = ["bash", "-c", 'echo > "/dev/udp/$1/9"', "send"]
"""Sends one datagram to the address that follows."""
DENIED = "Operation not permitted"
IN_UNIT = ["sh", "-ec", 'echo $$ > "/sys/fs/cgroup/system.slice/$0/cgroup.procs"; exec "$@"']
"""Followed by a running unit and a command, runs the command in the unit's control group."""


def expect_only_the_mesh(lab: Lab, report: Report, name: Name, unit: str, *, target: Name) -> None:
    """The unit's processes can send to the member `target` only through the mesh."""
    lab.exec(name, ["systemctl", "start", unit])
    lab.exec(name, [*IN_UNIT, unit, *SEND, etcdcluster.address(lab, target)])
    for address in lab.machine(target).node.hosts:
        lab.exec(name, [*SEND, address])
        sent = lab.exec(name, [*IN_UNIT, unit, *SEND, address], check=False)
        report.expect(DENIED in sent.stderr, f"cgroup BPF keeps {unit} from sending to {address}")
