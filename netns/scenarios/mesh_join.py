"""Three nodes form a mesh over a bad link that carries only WireGuard. The mesh survives a power
cut."""

from __future__ import annotations

import ipaddress
import json
import re
from functools import partial
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import WIREGUARD_PORT, Name, names, node
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, underlay

NAME = "mesh_join"
LINK = "125ms,12.5ms,1%"

A, B, C = EVERYONE = names(3)
ENOUGH_PACKETS = 100


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        underlay.fence(lab, name)
    mesh.create(lab, A)
    report.note("a: created")
    mesh.join(lab, B, mesh.invite(lab, A))
    report.note("b: joined")
    watched_join(lab, report)
    for name in EVERYONE:
        listeners(lab, report, name)
        state_on_disk(lab, report, name)
    trust_roots(lab, report)
    one_roster(lab, report)
    planted(lab, report)
    power_cut(lab, report)


def watched_join(lab: Lab, report: Report) -> None:
    """c joins while the packets of a and c are captured."""
    captures = [lab.capture(name) for name in (A, C)]
    mesh.join(lab, C, mesh.invite(lab, A))
    report.note("c: joined")
    mesh.wait_until_whole(lab, EVERYONE)
    report.note("each member sees the other two as up")
    for name, capture in zip((A, C), captures, strict=True):
        found = underlay.inspect(capture.stop())
        enough = found.packets > ENOUGH_PACKETS and {"initiation", "response"} <= set(found.kinds)
        report.expect(enough and not found.foreign, f"{name}'s underlay: {found}")


def listeners(lab: Lab, report: Report, name: Name) -> None:
    """Apart from sshd and WireGuard, everything listens on the overlay or on loopback."""
    prefix = ipaddress.ip_network(mesh.status(lab, name)["mesh"]["prefix"])
    wireguard, inside, wrong = 0, 0, []
    for line in lab.exec(name, ["ss", "-H", "-l", "-n", "-t", "-u", "-p"]).stdout.splitlines():
        protocol, _, _, _, local, *_ = line.split()
        host, _, port = local.rpartition(":")
        address = host.partition("%")[0].strip("[]").replace("*", "::")
        if '"sshd"' in line and port == "22":
            continue
        if protocol == "udp" and int(port) == WIREGUARD_PORT:
            wireguard += 1
        elif address in ("::1", "127.0.0.1") or ipaddress.ip_address(address) in prefix:
            inside += 1
        else:
            wrong.append(line)
    fine = wireguard and inside and not wrong
    report.expect(
        bool(fine),
        f"{name}: {inside} listeners in the mesh or on loopback; exposed: {wrong or 'none'}",
    )


def state_on_disk(lab: Lab, report: Report, name: Name) -> None:
    """keel's state is private to root, and etcd's files are private to its user."""
    argv = ["find", "/var/lib/keel", "/run/keel", "/etc/etcd/keel", "/var/lib/keel-etcd"]
    find = etcdcluster.without_passes(*argv, "-printf", "%y %m %u %g %p\n")
    text = lab.exec(name, find, check=False).stdout
    wrong, seen = [], set()
    for line in text.splitlines():
        kind, mode, user, group, path = line.split(" ", 4)
        etcds = re.match(r"/etc/etcd/keel|/var/lib/keel-etcd(?!/marker)", path)
        owner = "etcd" if etcds else "root"
        seen.add(path)
        if mode != {"d": "700", "f": "600", "s": "600"}.get(kind) or {user, group} != {owner}:
            wrong.append(line)
    places = {f"/var/lib/keel/mesh/{place}" for place in ("signing.key", "genesis", "roster")}
    report.expect(
        not wrong and places <= seen,
        f"{name}: checked the modes and owners of {len(seen)} files; wrong: {wrong or 'none'}",
    )


def trust_roots(lab: Lab, report: Report) -> None:
    """A new member's only trust root is its inviter. The founder has no trust root."""
    for name, origins in ((A, {"none"}), (B, {"joined", "none"}), (C, {"joined", "none"})):
        argv = ["keel", "mesh", "trust", "list", "--json"]
        found = json.loads(lab.exec(name, argv).stdout)["members"]
        roots = {member["name"] for member in found if member["root"] == "joined"}
        met = {member["root"] for member in found} == origins and roots <= {A}
        report.expect(met, f"trust roots of {name}: {', '.join(roots) or 'none'}")


def one_roster(lab: Lab, report: Report) -> None:
    """`keel mesh sync` reaches every member, and then all members have the same records."""
    for name in EVERYONE:
        lab.wait(partial(reaches_all, lab, name), PATIENCE_SECONDS, f"{name} to reach all members")
    report.note("each member syncs with the other two")
    seconds = lab.wait(partial(rosters_are_equal, lab), PATIENCE_SECONDS, "the rosters to be equal")
    report.note(f"all members have the same roster {seconds:.1f} s later")


def reaches_all(lab: Lab, name: Name) -> bool:
    """Whether one sync reaches all other members. A sync may fail because the link loses packets,
    or because the timer's sync is running."""
    done = lab.exec(name, ["keel", "mesh", "sync", "--json"], check=False)
    reached = json.loads(done.stdout).get("reached", [])
    return {*reached} == {*EVERYONE} - {name}


def rosters_are_equal(lab: Lab) -> bool:
    return len({mesh.status(lab, name)["mesh"]["digest"] for name in EVERYONE}) == 1


def planted(lab: Lab, report: Report) -> None:
    """The check of the underlay detects a plaintext request and plaintext datagrams. Several
    datagrams are sent, because the link may lose one."""
    target = node(A).hosts[0]
    underlay.unfence(lab, C)
    for name, argv in (
        ("request", ["curl", "-s", "-m", "2", f"http://{target}:4780/v1/join"]),
        ("datagram", ["bash", "-c", 5 * f"echo x > /dev/udp/{target}/{WIREGUARD_PORT};"]),
    ):
        capture = lab.capture(A)
        lab.exec(C, argv, check=False)
        lab.wait(partial(has_foreign, capture.path), PATIENCE_SECONDS, f"the planted {name}")
        found = underlay.inspect(capture.stop())
        report.expect(len(found.foreign) > 0, f"the check detects a plaintext {name}: {found}")
    underlay.fence_again(lab, C)


def has_foreign(capture: Path) -> bool:
    return bool(underlay.inspect(capture).foreign)


def boot_alone(lab: Lab, report: Report) -> None:
    """a boots without the other members, and reboots while its etcd waits for a quorum."""
    lab.start(A)
    for boot in ("booted alone", "rebooted while its etcd waits"):
        lab.wait(
            partial(waits_for_quorum, lab),
            PATIENCE_SECONDS,
            "a to warn that there is no quorum",
        )
        jobs = lab.exec(A, ["systemctl", "list-jobs", "--no-legend", "--plain"]).stdout.splitlines()
        failed = lab.exec(A, ["systemctl", "--failed", "--no-legend", "--plain"]).stdout
        report.expect(not failed, f"a {boot}: no quorum, no unit failed, {len(jobs)} jobs wait")
        if boot == "booted alone":
            lab.reboot(A)


def waits_for_quorum(lab: Lab) -> bool:
    found = mesh.status(lab, A)
    return any(one["code"] in ("etcd-no-quorum", "etcd-down") for one in found["warnings"])


def power_cut(lab: Lab, report: Report) -> None:
    """All members lose power at once. After the boot, the mesh and etcd recover automatically."""
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.rejoin_as_learner(lab, C)
    before = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "before")
    addresses = {name: mesh.status(lab, name)["self"]["address"] for name in EVERYONE}
    lab.kill(*EVERYONE)
    report.note("all members are off")
    boot_alone(lab, report)
    lab.start(B, C)
    report.note("all members have booted")
    mesh.wait_until_whole(lab, EVERYONE)
    again = {name: mesh.status(lab, name)["self"]["address"] for name in EVERYONE}
    report.expect(again == addresses, "all members are up at the same addresses")
    for name in EVERYONE:
        tables = lab.exec(name, ["nft", "list", "tables"]).stdout.split("\n")
        both = {"table inet keel", "table inet underlay"} <= set(tables)
        report.expect(both, f"{name} has the lab's and keel's nftables rules")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    after = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "after")
    kept = after == before and etcdcluster.get(lab, C, "before") == f"by {A}"
    report.expect(kept, "the cluster is the same, and has its data")
