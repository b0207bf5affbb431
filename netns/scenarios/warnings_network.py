"""The critical warnings about the network and about membership. Each step causes the fault, finds
the warning in status, types the commands of the hint, and sees the warning clear."""

from __future__ import annotations

import dataclasses
import re

from netns.machines.lab import Lab
from netns.network.topology import Mode, Name, names
from netns.scenario import SHORT, Report
from netns.steps import hints, mesh

NAME = "warnings_network"
LINK = "5ms,0ms,0%"
MODE = Mode.CLOUD
JOINED = True

A, B, C = EVERYONE = names(3)
SPEC = "/etc/keel/spec.yaml"
WIREGUARD_KEY = "/var/lib/keel/mesh/wireguard.key"
NARROW = dataclasses.replace(SHORT, mtu=1400)
"""Carries the packets of an overlay with MTU 1280, but not those of one with MTU 1420."""


def run(lab: Lab, report: Report) -> None:
    of_keys = (wireguard_key_restored, wireguard_key_lost)
    hints.run_steps(lab, report, mtu_without_ipv6, narrow_path, removed_while_off, *of_keys)


def mtu_without_ipv6(lab: Lab, report: Report) -> None:
    """Below an MTU of 1280, the kernel removes IPv6 from the interface."""
    lab.exec(C, ["ip", "link", "set", "keel0", "mtu", "1000"])
    lab.exec(C, ["keel", "mesh", "up"])
    answer = lab.exec(C, ["ping", "-c", "1", "-w", "20", f"{A}.keel"], check=False)
    report.expect(answer.returncode == 0, "`keel mesh up` has repaired c's interface")


def narrow_path(lab: Lab, report: Report) -> None:
    """All members use a larger MTU. Then the network to c starts to drop large packets."""
    for name in EVERYONE:
        set_mtu(lab, name, "1420")
        lab.exec(name, ["keel", "spec", "apply"])
    for source in (A, B):
        lab.set_direction(source, C, NARROW)
    warning = hints.expect_raised(lab, report, A, "path-mtu")
    (mtu,) = re.findall(r"network\.wireguard\.mtu: (\d+)", warning.hint)
    for name in EVERYONE:
        set_mtu(lab, name, mtu)
        warning.type("keel spec apply", on=name)
    warning.expect_cleared()
    mesh.wait_until_whole(lab, EVERYONE)
    lab.set_link(C, SHORT)


def set_mtu(lab: Lab, name: Name, mtu: str) -> None:
    spec = lab.exec(name, ["cat", SPEC]).stdout
    lab.put(name, SPEC, re.sub(r"mtu: \d+", f"mtu: {mtu}", spec))


def removed_while_off(lab: Lab, report: Report) -> None:
    """c is removed while it is off. After its boot, the hints lead it back into the mesh."""
    lab.kill(C)
    down = hints.expect_raised(lab, report, A, "member-down")
    lab.exec(A, ["keel", "mesh", "remove", C])
    down.expect_cleared()
    lab.start(C)
    silent = hints.expect_raised(lab, report, C, "all-silent")
    silent.type("keel mesh status --long", on=A)
    report.expect(mesh.is_whole(mesh.status(lab, A), (A, B)), "a does not list c")
    token = lab.exec(A, ["sh", "-c", silent.command("keel mesh invite")]).stdout.strip()
    join = f"{silent.command('keel mesh join')}; test $? = 3"
    output = hints.on_terminal(lab, C, join, answer=token)
    report.expect("was removed" in output, "c's join is refused, because c was removed")
    removed = hints.expect_raised(lab, report, C, "node-removed")
    removed.type("keel mesh leave", answer=C)
    join_again(lab, C)
    removed.expect_cleared()
    silent.expect_cleared()


def wireguard_key_restored(lab: Lab, report: Report) -> None:
    own_key = lab.exec(C, ["cat", WIREGUARD_KEY]).stdout
    warning = copy_wireguard_key(lab, report)
    lab.put(C, WIREGUARD_KEY, own_key, mode=0o600)
    warning.type("keel mesh up")
    warning.expect_cleared()
    mesh.wait_until_whole(lab, EVERYONE)


def wireguard_key_lost(lab: Lab, report: Report) -> None:
    warning = copy_wireguard_key(lab, report)
    warning.type("keel mesh remove", on=A)
    warning.type("keel mesh leave", answer=C)
    join_again(lab, C)
    warning.expect_cleared()


def copy_wireguard_key(lab: Lab, report: Report) -> hints.Raised:
    """c boots with b's WireGuard key, as after a restore from the wrong backup."""
    lab.put(C, WIREGUARD_KEY, lab.exec(B, ["cat", WIREGUARD_KEY]).stdout, mode=0o600)
    lab.reboot(C)
    lab.exec(C, ["keel", "mesh", "sync"], check=False)  # as its timer does
    warning = hints.expect_raised(lab, report, C, "wireguard-key-twice")
    (b,) = (member for member in mesh.status(lab, A)["members"] if member["name"] == B)
    report.expect(b["endpoint_source"] == "static", "c has not taken over b's tunnel to a")
    return warning


def join_again(lab: Lab, name: Name) -> None:
    mesh.join(lab, name, mesh.invite(lab, A))
    mesh.wait_until_whole(lab, EVERYONE)
