"""A service runs on three sites, one of them behind NAT. A client on each member uses only the
name, and never repeats a request.

No request fails during a restart of each instance, a reboot of each member, and a whole rotation.
Then the name follows a crash, a cut site, a lost quorum and the replacement of a machine.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh, replacing, services

A, B, C, SPARE = names(4)
EVERYONE = (A, B, C)

NAME = "services"
LINK = "125ms,12.5ms,1%"
MEMBERS = 4
NAT = {C: Nat.MASQUERADE}

SHOP = {"port": services.PORT, "check": "/ready", "credentials_for": "backup"}
Addresses = Mapping[Name, str]


def run(lab: Lab, report: Report) -> None:
    addresses = set_up(lab, report)
    for name in EVERYONE:
        services.start_client(lab, name)
    restarts(lab, report, addresses)
    reboots(lab, report, addresses)
    rotation(lab, report)
    for name in EVERYONE:
        lab.exec(name, ["systemctl", "stop", "client"])
    crash(lab, report, addresses)
    cut_site(lab, report, addresses)
    lost_quorum(lab, report, addresses)
    replacement(lab, report, addresses)


def set_up(lab: Lab, report: Report) -> Addresses:
    for name in EVERYONE:
        lab.exec(name, ["sed", "-i", f"$a node: {{site: site-{name}}}", services.SPEC])
    mesh.join_all(lab, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    addresses = {name: etcdcluster.address(lab, name) for name in EVERYONE}
    for name in EVERYONE:
        report.note(f"{name}: {services.declare(lab, name, shop=SHOP).strip()}")
        services.install(lab, name)
    services.expect_name(
        lab, report, EVERYONE, addresses.values(), "all members know all instances"
    )
    services.expect_keys(lab, report, A, EVERYONE, "etcd has all instances")
    record = json.loads(etcdcluster.get(lab, A, f"{services.KEYS}c") or "")
    wanted = {"host": addresses[C], "port": services.PORT, "site": "site-c", "ttl": 5}
    report.expect(record == wanted, f"the key of c has {record}")
    report.note(lab.exec(C, ["keel", "mesh", "status"]).stdout)
    return addresses


def restarts(lab: Lab, report: Report, addresses: Addresses) -> None:
    for name in EVERYONE:
        lab.exec(name, ["systemctl", "restart", "shop"])
        services.expect_name(lab, report, EVERYONE, addresses.values(), f"{name} has restarted")
    lab.exec(B, ["systemctl", "restart", "keel-registrar"])
    services.expect_no_failure(lab, report, EVERYONE, "a restart of each instance")


def reboots(lab: Lab, report: Report, addresses: Addresses) -> None:
    for name in EVERYONE:
        services.expect_no_failure(lab, report, [name], "the reboots so far")
        lab.reboot(name)
        services.expect_name(lab, report, EVERYONE, addresses.values(), f"{name} has rebooted")
        etcdcluster.wait_for_voters(lab, EVERYONE)
        services.start_client(lab, name)
    services.expect_no_failure(lab, report, EVERYONE, "a reboot of each member")


def rotation(lab: Lab, report: Report) -> None:
    before = {name: starts(lab, name) for name in EVERYONE}
    for step in ("start", "drop-old"):
        etcdcluster.rotate(lab, A, step, "--follow")
    counts = {name: starts(lab, name) - before[name] for name in EVERYONE}
    report.expect(min(counts.values()) >= 2, f"keel has restarted the instances: {counts}")
    services.expect_no_failure(lab, report, EVERYONE, "a whole rotation")
    services.expect_keys(lab, report, A, EVERYONE, "etcd has all instances with the new root")


def starts(lab: Lab, name: Name) -> int:
    return lab.journal(name, "-u", "shop", "-t", "systemd").count("Started shop")


def crash(lab: Lab, report: Report, addresses: Addresses) -> None:
    services.expect_name(lab, report, EVERYONE, addresses.values(), "all instances serve")
    lab.exec(B, ["systemctl", "kill", "--signal=KILL", "shop"])
    rest = (addresses[A], addresses[C])
    services.expect_name(lab, report, EVERYONE, rest, "the crashed instance has lost the name")
    services.expect_keys(lab, report, A, (A, C), "etcd has lost it too")
    warning = hints.expect_raised(lab, report, C, "service-unhealthy")
    report.expect(warning.command("systemctl") == "systemctl status shop.service", "with its unit")
    lab.exec(B, ["systemctl", "start", "shop"])
    services.expect_name(lab, report, EVERYONE, addresses.values(), "it is back")


def cut_site(lab: Lab, report: Report, addresses: Addresses) -> None:
    lab.cut(C)
    services.expect_name(
        lab, report, (A, B), (addresses[A], addresses[B]), "a and b have dropped c"
    )
    services.expect_name(lab, report, [C], [addresses[C]], "c has only its own instance")
    services.expect_keys(lab, report, A, (A, B), "the lease of c has expired")
    lab.heal(C)
    services.expect_name(lab, report, EVERYONE, addresses.values(), "the link is back")
    services.expect_keys(lab, report, A, EVERYONE, "the key of c is back")


def lost_quorum(lab: Lab, report: Report, addresses: Addresses) -> None:
    lab.kill(B, C)
    services.expect_name(lab, report, [A], [addresses[A]], "a has dropped the dead members")
    lab.kill(A)
    lab.start(A)
    services.expect_name(lab, report, [A], [addresses[A]], "a has booted alone, and has the name")
    lab.start(C)
    etcdcluster.wait_for_write(lab, A, "quorum", "again", PATIENCE_SECONDS)
    services.expect_name(lab, report, (A, C), (addresses[A], addresses[C]), "c is back")


def replacement(lab: Lab, report: Report, addresses: Addresses) -> None:
    """b is still dead."""
    replacing.bring_key(lab, A, mesh.recovery_key(lab))
    is_down = "member-down"
    lab.wait(lambda: is_down in hints.codes(lab, A), PATIENCE_SECONDS, "b to count as down")
    token = replacing.replace(lab, A, [B], report.note)[B]
    mesh.join(lab, SPARE, token)
    services.install(lab, SPARE)
    copied = lab.exec(SPARE, ["keel", "spec", "copy", A])
    report.expect("credentials_for: backup" in copied.stderr, f"the copy says: {copied.stderr}")
    now = (addresses[A], addresses[C], etcdcluster.address(lab, SPARE))
    services.expect_name(lab, report, (A, C, SPARE), now, "the new b serves the name")
    services.expect_keys(lab, report, A, EVERYONE, "etcd has the new b")
