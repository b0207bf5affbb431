"""Containers on c reach every member over IPv4, b through the relay a. Nobody else gains access."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.steps import address_filters, bridges, etcdcluster, mesh, tunnels
from netns.steps.bridges import PORT, PUBLISHED_PORT, RANGE, Place

A, B, C = EVERYONE = names(3)

NAME = "ipv4"
LINK = "5ms,0ms,0%"
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}

CHANNEL_PORT, CLIENT_PORT, PEER_PORT, BRIDGE_PORT = 4780, 2379, 2380, 4782
PROXY_SOCKET = "keel-etcd-proxy.socket"
ACROSS_A_RELOAD = rf"""
exec 3<> /dev/tcp/b.keel/{PORT} 4<> /dev/tcp/c.keel/{PORT}
systemctl reload keel-mesh.service
for socket in 3 4; do
    printf 'POST / HTTP/1.0\r\nContent-Length: 0\r\n\r\n' >&$socket
    timeout 30 cat <&$socket
done
"""
OTHER_NUMBER = """
ip address del $1/8 dev keel0
ip address add 245.0.15.0/8 dev keel0 noprefixroute
systemctl reload keel-mesh.service
"""
FOOTPRINT = """
nft --stateless list table inet keel; nft --stateless list table netdev keel
ip -4 route show dev keel0; ip -4 -o address show dev keel0; wg show keel0 allowed-ips | wc -w
cat /etc/hosts; ss -Hltn4 'sport = :2379'
"""


def run(lab: Lab, report: Report) -> None:
    paths = tunnels.join_through_first(lab, EVERYONE)
    paths.expect_path(report, B, C, A)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    address_filters.expect_only_the_mesh(lab, report, C, "etcd.service", target=A)
    before = lab.exec(C, ["sh", "-ec", FOOTPRINT]).stdout
    container = bridges.connect_container(lab, report, C, EVERYONE)
    open_connections(lab, report, container)
    between_members(lab, report)
    masquerading(lab, report, container, paths)
    unlisted_bridge(lab, report)
    ipv6_bridge(lab, report)
    lan(lab, report)
    paths.expect_path(report, B, C, A)
    unwritable_drop_in(lab, report)
    bridge_without_ipv4(lab, report)
    removed_bridge(lab, report)
    after = lab.exec(C, ["sh", "-ec", FOOTPRINT]).stdout
    report.expect(after == before, "without the settings, the network of c is as it was before")
    bridges.expect_writes(lab, report, Place(B), "c.keel")


def open_connections(lab: Lab, report: Report, container: Place) -> None:
    """Every sync replaces the table that translates the container's address."""
    answers = lab.exec(C, container.command("bash", "-ec", ACROSS_A_RELOAD)).stdout
    report.expect(answers.count("200 OK") == 2, "open connections outlast a reload of the rules")


def between_members(lab: Lab, report: Report) -> None:
    status = mesh.status(lab, B)
    shown = {row["name"]: row["ipv4_address"] for row in (status["self"], *status["members"])}
    actual = {name: bridges.address(lab, name) for name in EVERYONE}
    report.expect(shown == actual, f"the status shows the addresses {shown}")
    bridges.expect_writes(lab, report, Place(B), "c.keel")
    lab.exec(B, ["ping", "-c", "1", "-w", "20", "-s", "4000", actual[C]])
    report.note("IPv4 fragments pass through the relay")


def masquerading(lab: Lab, report: Report, container: Place, paths: tunnels.Tunnels) -> None:
    """c masquerades on every interface. A new relay address then becomes its last address."""
    seen_as = bridges.address(lab, C)
    lab.exec(C, ["nft", "-f", "-"], input=bridges.MASQUERADE)
    for source in (Place(C), container):
        for name in (A, B):
            bridges.expect_reaches(lab, report, source, bridges.ipv4_name(name), seen_as)
    relay_address = paths.own_address(C)
    lab.exec(C, ["sh", "-ec", OTHER_NUMBER, "renumber", str(relay_address)])
    report.expect(paths.own_address(C) == relay_address, "c has replaced another relay address")
    arrivals = tunnels.Counter(lab, B, "relayed", "udp dport 9")
    send = ["bash", "-c", f"echo > /dev/udp/{paths.through(A, B)}/9"]

    def arrives() -> bool:
        lab.exec(C, send)
        return arrivals.packets() > 0

    lab.wait(arrives, PATIENCE_SECONDS, "a new flow from c to b through the relay")
    report.note("the masquerading keeps the source of a relayed packet")
    lab.exec(C, ["nft", "delete", "table", "ip", "everything"])


def unlisted_bridge(lab: Lab, report: Report) -> None:
    other = bridges.attach(lab, C, "other0", 1, ipv6=True)
    bridges.serve(lab, other)
    expect_outside(lab, report, other, gateway="172.30.1.1")
    expect_closed(lab, report, Place(A), [(bridges.address(lab, C), PUBLISHED_PORT + 1)])


def ipv6_bridge(lab: Lab, report: Report) -> None:
    """The same bridge is listed now."""
    other = Place(C, "other0")
    bridges.configure(lab, C, RANGE, ["docker0", other.bridge])
    seen_as = bridges.address(lab, A)
    bridges.expect_reaches(lab, report, Place(A), "c.ipv4.keel", seen_as, PUBLISHED_PORT + 1)
    bridges.expect_writes(lab, report, other, f"[{etcdcluster.address(lab, C)}]")
    bridges.expect_refused(lab, report, Place(A), etcdcluster.address(lab, C), BRIDGE_PORT)
    for name in (B, C):
        bridges.expect_reaches(lab, report, other, f"{name}.keel", etcdcluster.address(lab, C))
        private = [(etcdcluster.address(lab, name), port) for port in (CHANNEL_PORT, PEER_PORT)]
        for target in private:
            is_open = partial(bridges.connects, lab, Place(C), *target)
            lab.wait(is_open, PATIENCE_SECONDS, f"c itself to reach {target}")
            bridges.expect_refused(lab, report, other, *target)


def unwritable_drop_in(lab: Lab, report: Report) -> None:
    """The proxy's socket stops for a change, and the change then fails, as on a full disk."""
    directory = f"/etc/systemd/system/{PROXY_SOCKET}.d"
    lab.exec(C, ["mount", "--bind", "--read-only", directory, directory])
    bridges.edit_spec(lab, C, RANGE)
    failed = lab.exec(C, bridges.APPLY, check=False)
    report.expect("read-only file system" in failed.stderr, failed.stderr)
    state = lab.exec(C, ["systemctl", "is-active", PROXY_SOCKET], check=False).stdout.strip()
    report.expect(state == "active", f"after the rollback, {PROXY_SOCKET} is {state}")
    lab.exec(C, ["umount", directory])


def bridge_without_ipv4(lab: Lab, report: Report) -> None:
    other = Place(C, "other0")
    bridges.configure(lab, C, None, [other.bridge])
    for name in (B, C):
        bridges.expect_writes(lab, report, other, f"{name}.keel")


def removed_bridge(lab: Lab, report: Report) -> None:
    """The container keeps running, and the rules of its engine masquerade its IPv6 packets."""
    other = Place(C, "other0")
    bridges.configure(lab, C, None)
    ports = (CLIENT_PORT, CHANNEL_PORT, PEER_PORT)
    private = [(etcdcluster.address(lab, name), port) for name in EVERYONE for port in ports]
    for target in private:
        bridges.wait_until_open(lab, Place(C), *target)
    expect_closed(lab, report, other, private)


def lan(lab: Lab, report: Report) -> None:
    """The machine has c as its router, and c forwards and masquerades all its packets."""
    machine = bridges.attach(lab, C, "lan0", 2, ipv6=True)
    expect_outside(lab, report, machine, gateway="172.30.2.1")
    lab.exec(C, ["ip", "route", "add", "default", "via", "172.30.2.2", "metric", "9999"])
    for network, listed, why in (
        ("172.30.0.0/16", [], "overlaps this machine's route"),
        (RANGE, [machine.bridge], "has this machine's default route"),
    ):
        bridges.edit_spec(lab, C, network, listed)
        done = lab.exec(C, bridges.APPLY, check=False)
        report.expect(done.returncode == 3 and why in done.stderr, done.stderr)


def expect_outside(lab: Lab, report: Report, source: Place, gateway: str) -> None:
    """The source reaches c and its published port at c's local address, but no mesh address."""
    for port in (PORT, PUBLISHED_PORT):
        is_open = partial(bridges.connects, lab, source, gateway, port)
        lab.wait(is_open, PATIENCE_SECONDS, f"{source} to reach {gateway}:{port}")
    arrivals = tunnels.Counter(lab, A, f"from_{source.bridge}", f"tcp dport {PORT} tcp flags syn")
    hosts = [find(lab, name) for name in (A, C) for find in (bridges.address, etcdcluster.address)]
    published = (bridges.address(lab, C), PUBLISHED_PORT)
    expect_closed(lab, report, source, [*((host, PORT) for host in hosts), published])
    report.expect(arrivals.packets() == 0, f"no packet from {source} has arrived on a")


def expect_closed(lab: Lab, report: Report, source: Place, targets: list[tuple[str, int]]) -> None:
    with ThreadPoolExecutor() as pool:
        results = pool.map(lambda target: bridges.connects(lab, source, *target), targets)
    for (host, port), is_open in zip(targets, results, strict=True):
        report.expect(not is_open, f"{source} cannot reach port {port} of {host}")
