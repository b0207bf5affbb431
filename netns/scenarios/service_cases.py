"""Services on a member without etcd, behind a firewall, and with only IPv4. The names and keys
survive an editor, a deletion and a false key, and an idle mesh writes nothing. A program that
breaks stops keel's restarts. At a shutdown, an ordinary program can still use etcd.

In the mixed variant, c has the previous release, and the status says that it lacks the names.
"""

from __future__ import annotations

import json
import time
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import bridges, etcdcluster, hints, mesh, releases, services

A, B, C, D = EVERYONE = names(4)
VOTERS = (A, B, C)
HOSTS = (A, B, D)

NAME = "service_cases"
LINK = "5ms,0ms,0%"
MEMBERS = 4
MIXED = HOSTS

SHOP = {"port": services.PORT, "check": "/ready", "keys": {"shops/{member}": "{member}.keel"}}
SHORT_SECONDS = 20.0  # less than the period of the sync, which would also start a companion
IDLE_SECONDS = 20.0  # more than every period of the registrar
WRITTEN = "stat -c %y /etc/hosts /run/keel/services.json /run/keel/services"
ONLY_REPLIES = """\
table inet strict {
  chain input {
    type filter hook input priority filter;
    iifname "keel0" meta l4proto udp ct state new drop
  }
}
"""
"""Like the manual's rules for ufw, this admits no UDP port inside the mesh."""
FAREWELL = """\
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/true
ExecStop=/bin/sh -c 'sleep 5; eval "$$(keel mesh etcd env)"; etcdctl put farewell said'
"""


def run(lab: Lab, report: Report) -> None:
    addresses = set_up(lab, report)
    if releases.runs_previous(lab, C):
        advice = [one["text"] for one in mesh.status(lab, A)["advice"]]
        report.expect(any("no names on c" in text for text in advice), f"a advises: {advice}")
        report.expect("member-down" not in hints.codes(lab, C), "c still reaches all members")
        return
    idle(lab, report)
    false_keys(lab, report, addresses)
    edited_file(lab, report, addresses)
    broken_program(lab, report)
    crash_loop(lab, report, addresses)
    shutdown(lab, report)
    only_ipv4(lab, report)
    last_service(lab, report)


def set_up(lab: Lab, report: Report) -> list[str]:
    mesh.join_all(lab, VOTERS)
    lab.exec(D, [*mesh.JOIN, "--no-etcd"], input=f"{mesh.invite(lab, A)}\n")
    etcdcluster.wait_for_voters(lab, VOTERS)
    mesh.wait_until_whole(lab, EVERYONE)
    lab.exec(B, ["nft", "-f", "-"], input=ONLY_REPLIES)
    said = services.declare(lab, A, shop=SHOP)
    report.expect("shop.service is not installed" in said, f"before the program exists: {said}")
    for name in HOSTS:
        services.install(lab, name)
        services.declare(lab, name, shop=SHOP)
    addresses = [etcdcluster.address(lab, name) for name in HOSTS]
    services.expect_name(lab, report, HOSTS, addresses, "the name has all instances")
    services.expect_keys(lab, report, A, HOSTS, "etcd has them, also that of d, which has no etcd")
    report.expect(etcdcluster.get(lab, A, "shops/d") == "d.keel", "etcd has the further keys")
    return addresses


def idle(lab: Lab, report: Report) -> None:
    def traces() -> tuple[str, int]:
        revision = etcdcluster.query(lab, A, "get", "shops/d")["header"]["revision"]
        return lab.exec(A, ["sh", "-c", WRITTEN]).stdout, revision

    before = traces()
    time.sleep(IDLE_SECONDS)
    report.expect(traces() == before, "an idle mesh writes no file and no key")


def false_keys(lab: Lab, report: Report, addresses: list[str]) -> None:
    etcdcluster.etcdctl(lab, A, "del", "--prefix", services.KEYS)
    services.expect_keys(lab, report, A, HOSTS, "the deleted keys are back")
    for lease in etcdcluster.query(lab, A, "lease", "list")["leases"]:
        etcdcluster.etcdctl(lab, A, "lease", "revoke", f"{lease['id']:x}")
    services.expect_keys(lab, report, A, HOSTS, "the revoked leases are back")
    false = json.dumps({"host": "2001:db8::1", "port": services.PORT})
    etcdcluster.put(lab, A, f"{services.KEYS}b", false)
    etcdcluster.put(lab, A, f"{services.KEYS}stranger", false)
    what = "b to correct its key"
    lab.wait(lambda: etcdcluster.get(lab, A, f"{services.KEYS}b") != false, PATIENCE_SECONDS, what)
    report.expect(services.resolved(lab, A) == set(addresses), "a false key changes no name")
    etcdcluster.etcdctl(lab, A, "del", f"{services.KEYS}stranger")


def edited_file(lab: Lab, report: Report, addresses: list[str]) -> None:
    lab.exec(A, ["sed", "-i", "$a 192.0.2.7 printer", "/etc/hosts"])
    lab.exec(B, ["touch", "/run/shop-sick"])
    rest = (addresses[0], addresses[2])
    services.expect_name(lab, report, [A], rest, "a replaced file follows a failed check")
    lab.exec(B, ["rm", "/run/shop-sick"])
    services.expect_name(lab, report, EVERYONE, addresses, "the check passes again")
    report.expect(bool(services.resolved(lab, A, "printer")), "the operator's line stays")


def broken_program(lab: Lab, report: Report) -> None:
    """The program is broken on a and b. Its first credentials make a restart due."""
    before = run_of(lab, A)
    for name in (B, A):
        lab.put(name, "/etc/shop-broken", "")
        services.declare(lab, name, shop=SHOP | {"credentials_for": "backup"})

        def has_warning(name: Name = name) -> bool:
            lab.exec(name, ["keel", "mesh", "etcd", "tend"], check=False)
            return "credential-command" in hints.codes(lab, name)

        lab.wait(has_warning, PATIENCE_SECONDS, f"{name} to report the failed restart")
    report.note(lab.exec(A, ["keel", "mesh", "status"], check=False).stdout)
    report.expect(run_of(lab, A) == before, "the failure on b has stopped the restart on a")
    for name in (A, B):
        lab.exec(name, ["rm", "/etc/shop-broken"])
        services.declare(lab, name, shop=SHOP)
        is_gone = lab.exec(name, ["ls", "/etc/keel/credentials"]).stdout == ""
        report.expect(is_gone, f"without credentials_for, the files on {name} are gone")
    lab.exec(B, ["systemctl", "start", "shop"])
    lab.wait(lambda: len(services.resolved(lab, A)) == len(HOSTS), PATIENCE_SECONDS, "b's instance")


def run_of(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["systemctl", "show", "-P", "InvocationID", "shop"]).stdout


def crash_loop(lab: Lab, report: Report, addresses: list[str]) -> None:
    """systemd restarts a crashed program without waiting for the companion."""
    lab.put(B, "/etc/systemd/system/shop.service.d/again.conf", "[Service]\nRestart=always\n")
    lab.exec(B, ["systemctl", "daemon-reload"])
    before = run_of(lab, B)
    lab.exec(B, ["systemctl", "kill", "--signal=KILL", "shop"])
    lab.wait(lambda: run_of(lab, B) not in (before, "\n"), PATIENCE_SECONDS, "the restart")
    has_companion = partial(
        lab.exec, B, ["systemctl", "is-active", "keel-listed@shop"], check=False
    )
    lab.wait(lambda: has_companion().returncode == 0, SHORT_SECONDS, "the companion to return")
    services.expect_name(lab, report, EVERYONE, addresses, "Restart=always brings the name back")


def shutdown(lab: Lab, report: Report) -> None:
    lab.put(C, "/etc/systemd/system/farewell.service", FAREWELL)
    lab.exec(C, ["systemctl", "start", "farewell"])
    lab.reboot(C)
    has_said = etcdcluster.get(lab, A, "farewell") == "said"
    report.expect(has_said, "a unit without a drop-in has used its local etcd while it stopped")
    etcdcluster.wait_for_voters(lab, VOTERS)


def only_ipv4(lab: Lab, report: Report) -> None:
    services.install(lab, D, "old", "0.0.0.0", 8081)
    services.declare(lab, D, shop=SHOP, old={"port": 8081})

    def is_explained() -> bool:
        return any("port 8081 is closed" in one["text"] for one in mesh.status(lab, A)["warnings"])

    lab.wait(is_explained, PATIENCE_SECONDS, "a to say that the port is closed")
    warning = hints.expect_raised(lab, report, A, "service-unhealthy")
    for name in (A, D):
        lab.exec(name, ["sed", "-i", "s|^network:$|&\\n  ipv4_range: 10.77.0.0/16|", services.SPEC])
        lab.exec(name, ["keel", "spec", "apply"])
    warning.expect_cleared()
    for host_name in ("old.service.keel", "old.service.ipv4.keel"):
        found = services.resolved(lab, A, host_name)
        report.expect(found == {bridges.address(lab, D)}, f"{host_name} has only {found}")
    answer = lab.exec(A, ["curl", "--silent", "http://old.service.keel:8081"]).stdout
    report.expect(answer == "d\n", "curl on a reaches the program on d")


def last_service(lab: Lab, report: Report) -> None:
    lab.exec(D, ["keel", "mesh", "leave", "--confirm", D])
    for name in (A, B):
        services.declare(lab, name)
    traces = "grep service /etc/hosts; pgrep -f keel/[r]egistrar; ls /etc/systemd/system/*/*listed*"

    def is_clean(name: Name) -> bool:
        return not lab.exec(name, ["sh", "-c", traces], check=False).stdout

    lab.wait(lambda: all(map(is_clean, EVERYONE)), PATIENCE_SECONDS, "the last service to vanish")
    lab.wait(lambda: not etcdcluster.get_all(lab, A, "/skydns"), PATIENCE_SECONDS, "the keys to go")
    markers = lab.exec(D, ["find", "/run/keel", "-name", "*+*"]).stdout
    report.expect(not markers, "no process, name or key is left, and no stop on d would wait")
    report.expect(bool(run_of(lab, A).strip()), "the program keeps running")
