"""Two guests behind NAT follow docs/guests.md, and reach every member through a.

They reach neither the channel nor etcd's peer port, outlast a reboot of a, and are removed one by
one. Clients that never finish a TLS handshake do not block a's proxy for etcd. The doctor finds
what cuts a guest off. Last, a dies, and a guest uses its successor.
"""

from __future__ import annotations

import json
import os
import signal
from functools import partial
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS, SHORT_PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import (
    bridges,
    diagnosis,
    etcdcluster,
    guest_faults,
    guests,
    hints,
    mesh,
    postgresql,
    replacing,
    repository,
    tunnels,
)
from netns.steps.bridges import PORT, PUBLISHED_PORT, RANGE, Place

A, B, C, PHONE, LAPTOP, NEW_A = names(6)
SERVERS = (A, B, C)

NAME = "guest"
LINK = "5ms,0ms,0%"
MEMBERS = 6
FAMILY = Family.IPV4
IMAGE = "engines"
NAT = {C: Nat.RANDOM, PHONE: Nat.RANDOM, LAPTOP: Nat.MASQUERADE}

FILE = f"/etc/wireguard/{guests.INTERFACE}.conf"
GATEWAY = "gateway.example.org"
CHANNEL_PORT, PEER_PORT = 4780, 2380
PROXY_PLACES = 1024
STALLED_CLIENTS = Path(inside.__file__).parent / "stalled_clients.py"
CREDENTIALS = {"cacert": "ca.pem", "cert": "cert.pem", "key": "key.pem"}
# $1 is the mesh's prefix, and $2 is the other end's WireGuard key.
IPV6_ON_MEMBER = """
echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
ip address add fdcc::1/64 dev guest0 nodad
wg set guest0 peer $2 allowed-ips 10.78.0.2/32,fdcc::2/128
"""
IPV6_ON_GUEST = """
ip address add fdcc::2/128 dev mesh nodad
ip route add $1 dev mesh
wg set mesh peer $2 allowed-ips 10.77.0.0/16,10.78.0.1/32,$1
"""
DOCKER_SETTINGS = {"storage-driver": "vfs", "exec-opts": ["native.cgroupdriver=cgroupfs"]}
# Docker blocks forwarding only if it finds forwarding off, as it can at any boot.
START_DOCKER = """
sysctl net.ipv4.ip_forward=0
systemctl start docker
"""
STOP_DOCKER = "systemctl stop docker.socket docker containerd; iptables --flush FORWARD"
START_VPN = """
systemctl start wg-quick@vpn0
ip route add default dev vpn0 table 100
"""
OTHER_TUNNELS = f"""
ip tuntap add tun0 mode tun
printf '[Interface]\\nPrivateKey = %s\\n' $(wg genkey) > /etc/wireguard/vpn0.conf
{START_VPN}
"""


def run(lab: Lab, report: Report) -> None:
    tunnels.join_through_first(lab, SERVERS)
    etcdcluster.wait_for_voters(lab, SERVERS)
    key = mesh.recovery_key(lab)
    add_guests(lab, report)
    guest_faults.cause_and_cure(lab, report)
    services(lab, report)
    etcd(lab, report)
    private_ports(lab, report)
    stalled_handshakes(lab, report)
    other_tunnels(lab, report)
    docker(lab, report)
    ufw(lab, report)
    reboot(lab, report)
    stopped_interface(lab, report)
    removal(lab, report)
    health(lab, report)
    replacement(lab, report, key)


def add_guests(lab: Lab, report: Report) -> None:
    guests.prepare(lab, A, SERVERS)
    guests.add(lab, A)
    repository.offer(lab, A, "qrencode", "ufw")
    report.expect("█" in guests.type_example(lab, A, "qrencode"), "a prints a QR code")
    guests.connect(lab, A, PHONE)
    guests.add(lab, A, "laptop", "10.78.0.3", host=GATEWAY)
    point_name_at(lab, A)
    guests.connect(lab, A, LAPTOP, "laptop")
    for name in SERVERS:
        bridges.serve(lab, Place(name))


def point_name_at(lab: Lab, member: Name) -> None:
    lab.put(LAPTOP, "/etc/hosts", f"127.0.0.1 localhost\n{lab.address(member)} {GATEWAY}\n")


def services(lab: Lab, report: Report) -> None:
    for name in SERVERS:
        bridges.expect_reaches(lab, report, Place(PHONE), bridges.address(lab, name), of_a(lab))
    guests.copy_names(lab, A, LAPTOP)
    expect_services(lab, report, LAPTOP)
    report.expect(bridges.connects(lab, Place(LAPTOP), "c.keel", 22), "a guest reaches SSH")
    container = bridges.attach(lab, B, "docker0")
    bridges.serve(lab, container)
    bridges.configure(lab, B, RANGE, [container.bridge])
    bridges.expect_reaches(lab, report, Place(LAPTOP), "b.keel", of_a(lab), PUBLISHED_PORT)


def etcd(lab: Lab, report: Report) -> None:
    lab.exec(A, ["keel", "mesh", "etcd", "credentials", "laptop", "--owner", "root"])
    for file in CREDENTIALS.values():
        text = lab.exec(A, ["cat", f"/etc/keel/credentials/laptop/{file}"]).stdout
        lab.put(LAPTOP, f"/root/{file}", text)
    for name in SERVERS:
        answer = lab.exec(LAPTOP, etcdctl(name, "put", "guest", "hello")).stdout
        report.expect(answer == "OK\n", f"with a certificate, a guest writes to {name}'s etcd")


def etcdctl(member: Name, *words: str) -> list[str]:
    files = (f"--{option}=/root/{file}" for option, file in CREDENTIALS.items())
    endpoint = f"--endpoints=https://{member}.keel:2379"
    return ["etcdctl", endpoint, "--command-timeout=30s", *files, *words]


def private_ports(lab: Lab, report: Report) -> None:
    """These services have no IPv4 address, so this guest gets IPv6 too, which the manual omits."""
    prefix = mesh.status(lab, A)["mesh"]["prefix"]
    guest_key = lab.exec(PHONE, ["wg", "show", "mesh", "public-key"]).stdout.strip()
    member_key = lab.exec(A, ["wg", "show", guests.INTERFACE, "public-key"]).stdout.strip()
    lab.exec(A, ["sh", "-ec", IPV6_ON_MEMBER, "ipv6", prefix, guest_key])
    lab.exec(PHONE, ["sh", "-ec", IPV6_ON_GUEST, "ipv6", prefix, member_key])
    for name in SERVERS:
        ipv6 = etcdcluster.address(lab, name)
        bridges.expect_reaches(lab, report, Place(PHONE), f"[{ipv6}]", etcdcluster.address(lab, A))
        for port in (CHANNEL_PORT, PEER_PORT):
            wait_until_open(lab, A, ipv6, port)
            hosts = (ipv6, bridges.address(lab, name))
            is_open = any(bridges.connects(lab, Place(PHONE), host, port) for host in hosts)
            report.expect(not is_open, f"a reaches port {port} of {name}, but its guest does not")


def stalled_handshakes(lab: Lab, report: Report) -> None:
    """Clients on a take every place in the proxy, except that of a guest's idle watch."""
    watch = lab.popen(LAPTOP, etcdctl(A, "watch", "nothing"))
    lab.wait(lambda: len(proxied(lab)) == 1, PATIENCE_SECONDS, "the watch")
    only_the_watch = proxied(lab)
    program = ["python3", "-c", STALLED_CLIENTS.read_text()]
    clients = lab.popen(A, [*program, of_a(lab), str(PROXY_PLACES + 100)])
    # The proxy's other listener keeps one place in reserve.
    lab.wait(lambda: len(proxied(lab)) >= PROXY_PLACES - 1, PATIENCE_SECONDS, "a full proxy")
    put = partial(lab.exec, LAPTOP, etcdctl(A, "put", "guest", "again"), check=False)
    took = lab.wait(lambda: put().stdout == "OK\n", SHORT_PATIENCE_SECONDS, "a guest's write")
    report.note(f"stalled clients have filled the proxy, and a guest writes after {took:.0f} s")
    lab.wait(lambda: proxied(lab) == only_the_watch, SHORT_PATIENCE_SECONDS, "only the watch")
    report.expect(clients.poll() is None, "the proxy has closed those clients, but not the watch")
    clients.communicate(timeout=PATIENCE_SECONDS)
    os.killpg(watch.pid, signal.SIGKILL)
    watch.communicate()


def proxied(lab: Lab) -> set[str]:
    """Return the address and port of each client that the proxy of a has accepted."""
    lines = lab.exec(A, ["ss", "-H4tnp", "state", "established", "sport = :2379"]).stdout
    return {line.split()[3] for line in lines.splitlines() if "users:" in line}


def other_tunnels(lab: Lab, report: Report) -> None:
    lab.exec(C, ["sh", "-ec", OTHER_TUNNELS])
    for name, why in (("tun0", "nor a WireGuard interface"), ("vpn0", "default route")):
        bridges.edit_spec(lab, C, RANGE, [name])
        done = lab.exec(C, bridges.APPLY, check=False)
        report.expect(done.returncode == 3 and why in done.stderr, done.stderr)
    lab.exec(C, ["systemctl", "stop", "wg-quick@vpn0"])
    bridges.configure(lab, C, RANGE, ["vpn0"])
    report.note("an interface that does not exist yet is accepted")
    lab.exec(C, ["sh", "-ec", START_VPN])
    found = diagnosis.expect_first(lab, report, C, "bridge-lan")
    bridges.edit_spec(lab, C, RANGE)
    found.type("keel spec apply")
    codes = [one["code"] for one in diagnosis.examine(lab, C)["findings"]]
    report.expect("bridge-lan" not in codes, "the doctor's hint has worked")


def docker(lab: Lab, report: Report) -> None:
    lab.put(A, "/etc/docker/daemon.json", json.dumps(DOCKER_SETTINGS))
    lab.exec(A, ["sh", "-ec", START_DOCKER])
    is_open = bridges.connects(lab, Place(LAPTOP), "b.keel")
    report.expect(not is_open, "Docker on a blocks the guests")
    diagnosis.expect_first(lab, report, A, "firewall-forward")
    before = lab.exec(A, ["cat", FILE]).stdout
    lab.put(A, FILE, before.replace("[Interface]\n", f"[Interface]\n{guests.example('iptables')}"))
    lab.exec(A, ["systemctl", "restart", f"wg-quick@{guests.INTERFACE}"])
    expect_services(lab, report, LAPTOP)
    lab.put(A, FILE, before)
    lab.exec(A, ["sh", "-ec", STOP_DOCKER])


def ufw(lab: Lab, report: Report) -> None:
    postgresql.enable_ufw(lab, A)
    is_open = any(bridges.connects(lab, Place(LAPTOP), f"{name}.keel") for name in SERVERS)
    report.expect(not is_open, "ufw on a blocks the guests")
    diagnosis.expect_first(lab, report, A, "firewall-forward")
    guests.type_example(lab, A, "ufw allow")
    expect_services(lab, report, LAPTOP)


def reboot(lab: Lab, report: Report) -> None:
    lab.reboot(A)
    bridges.serve(lab, Place(A))
    lab.wait(lambda: bool(of_a(lab)), PATIENCE_SECONDS, "the IPv4 address of a")
    expect_services(lab, report, LAPTOP)


def stopped_interface(lab: Lab, report: Report) -> None:
    """The guests' interface stops on a member that also has an unlisted bridge."""
    bridges.attach(lab, A, "br-shop")
    lab.exec(A, ["systemctl", "stop", f"wg-quick@{guests.INTERFACE}"])
    warning = hints.expect_raised(lab, report, A, "bridge-missing")
    warning.type("systemctl start")
    warning.expect_cleared()
    expect_services(lab, report, LAPTOP)


def removal(lab: Lab, report: Report) -> None:
    addresses = [bridges.address(lab, name) for name in SERVERS]
    for address in addresses:
        wait_until_open(lab, PHONE, address, PORT)
    guests.type_example(lab, A, "sed -i")
    reached = [address for address in addresses if bridges.connects(lab, Place(PHONE), address)]
    report.expect(not reached, "the removed guest reaches no member")
    listed = lab.exec(A, ["wg", "show", guests.INTERFACE, "allowed-ips"]).stdout
    report.expect(guests.ADDRESS not in listed, "a no longer lists the guest's address")
    report.expect(bridges.connects(lab, Place(LAPTOP), "a.keel"), "the other guest stays connected")


def health(lab: Lab, report: Report) -> None:
    mesh.wait_until_whole(lab, SERVERS)
    lab.wait(lambda: not hints.codes(lab, A), PATIENCE_SECONDS, "a status without warnings")
    report.expect(not lab.exec(A, ["keel", "diff"]).stdout, "a has no warning and no difference")
    doctor = lab.exec(A, ["keel", "mesh", "doctor", "--json"], check=False).stdout
    texts = [finding["text"] for finding in json.loads(doctor)["findings"]]
    is_blamed = any(guests.INTERFACE in text for text in texts)
    report.expect(not is_blamed, f"the doctor finds no fault with the guests: {texts}")


def replacement(lab: Lab, report: Report, key: str) -> None:
    copy = lab.exec(A, ["cat", FILE]).stdout
    replacing.wait_for_copies(lab, SERVERS)
    lab.kill(A)
    replacing.bring_key(lab, B, key)
    said: list[str] = []
    tokens = replacing.replace(lab, B, [A], said.append)
    report.expect(any("docs/guests.md" in line for line in said), "`replace` mentions the guests")
    mesh.join(lab, NEW_A, tokens[A])
    lab.put(NEW_A, FILE, copy)
    guests.type_example(lab, NEW_A, "chmod 600")
    bridges.configure(lab, NEW_A, RANGE, [guests.INTERFACE])
    point_name_at(lab, NEW_A)
    lab.exec(LAPTOP, ["wg-quick", "down", "mesh"])
    guests.start_tunnel(lab, LAPTOP)
    target, seen_as = (bridges.address(lab, name) for name in (B, NEW_A))
    bridges.expect_reaches(lab, report, Place(LAPTOP), target, seen_as)


def of_a(lab: Lab) -> str:
    """Return the address with which a guest appears on every member."""
    return bridges.address(lab, A)


def expect_services(lab: Lab, report: Report, guest: Name) -> None:
    for name in SERVERS:
        bridges.expect_reaches(lab, report, Place(guest), f"{name}.keel", of_a(lab))


def wait_until_open(lab: Lab, source: Name, host: str, port: int) -> None:
    is_open = partial(bridges.connects, lab, Place(source), host, port)
    lab.wait(is_open, PATIENCE_SECONDS, f"{source} to reach {host}:{port}")
