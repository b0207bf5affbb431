"""c has the limits of a container. Without /dev/net/tun, keel names the device and changes nothing.
In a network that belongs to a user namespace, c votes, and reaches b through a relay.
b boots once without wireguard-go. A container on a reaches the mesh only while its bridge is
listed."""

from __future__ import annotations

import json

from netns.machines.lab import Lab
from netns.network.topology import WIREGUARD_PORT, Family, Nat, names
from netns.scenario import Report
from netns.steps import bridges, diagnosis, etcdcluster, mesh, tunnels
from netns.steps.bridges import Place
from netns.steps.tunnels import Tunnels

A, B, C = EVERYONE = names(3)

NAME = "containers"
LINK = "5ms,0ms,0%"
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}

TUN = "/dev/net/tun"
REMOVE_TUN = ["sh", "-c", f"umount --lazy {TUN}; rm {TUN}"]
UNIT = "keel-wireguard@keel0.service"
WIREGUARD_GO = "/usr/bin/wireguard-go"
SPEC = "/etc/keel/spec.yaml"
ETCD_PORT = 2379
REWRITE = "table inet trial { chain rewrite { udp dport set 1; }; }"


def run(lab: Lab, report: Report) -> None:
    tunnels.join_through_first(lab, (A, B))
    token = mesh.invite(lab, A)
    needs_tun = lab.backends()["wireguard"] == "wireguard-go"
    if needs_tun:
        new_node_without_tun(lab, report, token)
    unprivileged(lab, report, token)
    only_listed_bridges(lab, report)
    if needs_tun:
        member_without_tun(lab, report)
        boot_without_wireguard_go(lab, report)
    else:
        report.note(f"this kernel has WireGuard, so no appliance can miss {TUN}")


def new_node_without_tun(lab: Lab, report: Report, token: str) -> None:
    lab.exec(C, REMOVE_TUN)
    for argv in (["keel", "mesh", "create"], mesh.JOIN):
        done = lab.exec(C, argv, input=f"{token}\n", check=False)
        report.expect(done.returncode == 3 and TUN in done.stderr, f"{argv[2]}: {done.stderr}")
    keys = lab.exec(C, ["find", "/var/lib", "-path", "*/keel/*.key"]).stdout
    report.expect(not keys, "c has created no key")
    expect_diagnosis(lab, report)


def unprivileged(lab: Lab, report: Report, token: str) -> None:
    """c has another port than b, which matters because c cannot rewrite a relayed packet's port."""
    lab.kill(C)
    lab.start(C, unprivileged=True)
    other_port = f"  wireguard:\n    port: {WIREGUARD_PORT + 1}\n"
    lab.put(C, SPEC, f"installation:\n  mode: cloud_advanced\nnetwork:\n{other_port}")
    is_forbidden = lab.exec(C, ["nft", "--check", REWRITE], check=False).returncode != 0
    report.note(f"this kernel {'forbids' if is_forbidden else 'allows'} c to rewrite packets")
    said = lab.exec(C, mesh.JOIN, input=f"{token}\n").stderr
    report.expect(("forbids rewriting packets" in said) == is_forbidden, f"c has joined:\n{said}")
    found = Tunnels(lab, EVERYONE)
    found.expect_path(report, B, C, A)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "container")
    found.expect_status(report, B, C, A)
    lab.exec(C, ["systemctl", "start", "keel-mesh-sync.service"])


def only_listed_bridges(lab: Lab, report: Report) -> None:
    """a has the default spec, and the container's engine forwards and masquerades IPv6."""
    container = bridges.attach(lab, A, "docker0", ipv6=True)
    bridges.serve(lab, Place(B))
    targets = [(etcdcluster.address(lab, B), port) for port in (bridges.PORT, ETCD_PORT)]

    def expect_blocked() -> None:
        for target in targets:
            bridges.wait_until_open(lab, Place(A), *target)
            is_open = bridges.connects(lab, container, *target)
            report.expect(not is_open, f"the unlisted {container} cannot reach {target}")

    expect_blocked()
    diagnosis.expect_results(lab, report, A, bridges="unknown")
    bridges.configure(lab, A, None, [container.bridge])
    bridges.expect_reaches(lab, report, container, f"{B}.keel", etcdcluster.address(lab, A))
    bridges.configure(lab, A, None)
    expect_blocked()


def member_without_tun(lab: Lab, report: Report) -> None:
    lab.exec(C, REMOVE_TUN)
    lab.exec(C, ["systemctl", "stop", UNIT])
    done = lab.exec(C, ["keel", "mesh", "sync"], check=False)
    report.expect(TUN in done.stderr, f"sync: {done.stderr}")
    expect_diagnosis(lab, report)
    lab.exec(C, ["mknod", TUN, "c", "10", "200"])
    lab.exec(C, ["keel", "mesh", "sync"], check=False)  # The path to b needs more time.
    mesh.wait_until_whole(lab, EVERYONE)


def boot_without_wireguard_go(lab: Lab, report: Report) -> None:
    """The channel starts before wireguard-go, and must still see its socket."""
    found = Tunnels(lab, EVERYONE)
    lab.exec(B, ["mv", WIREGUARD_GO, "/srv"])
    lab.reboot(B)
    done = lab.exec(B, ["keel", "mesh", "sync"], check=False)
    report.expect("`apt-get install wireguard-go`" in done.stderr, f"sync: {done.stderr}")
    lab.exec(B, ["systemctl", "is-active", "keel-channel.service"])
    lab.exec(B, ["mv", "/srv/wireguard-go", WIREGUARD_GO])
    lab.exec(B, ["keel", "mesh", "sync"], check=False)  # The path to c needs more time.
    found.expect_status(report, B, C, A)
    mesh.wait_until_whole(lab, EVERYONE)


def expect_diagnosis(lab: Lab, report: Report) -> None:
    done = lab.exec(C, ["keel", "mesh", "doctor", "--json"], check=False)
    first = json.loads(done.stdout)["findings"][0]
    report.expect(TUN in first["text"], f"doctor: {first['text']}")
    state = lab.exec(C, ["systemctl", "is-active", UNIT], check=False).stdout.strip()
    report.expect(state == "inactive", f"{UNIT} is {state}")
