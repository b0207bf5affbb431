"""Tests the lab's NAT routers and moves on this machine's kernel. Requires root and the image."""

import os
import statistics
from collections.abc import Iterator
from functools import partial

import pytest

from netns.machines.lab import Lab, LabError, forget_snapshot
from netns.network.topology import Family, Name, Nat, Quality, names, node
from netns.scenario import ping
from netns.steps import underlay
from netns.tests.test_lab import lab_command

PUBLIC, HOME, CARRIER, CLOUD = names(4)
ROUTERS = {HOME: Nat.MASQUERADE, CARRIER: Nat.RANDOM, CLOUD: Nat.ONE_TO_ONE}
MIRRORS = (7001, 7002, 7003)

# Answers each datagram with the address and the port that it came from.
MIRROR = f"""
import select, socket
sockets = [socket.socket(type=socket.SOCK_DGRAM) for _ in {MIRRORS}]
for one, port in zip(sockets, {MIRRORS}):
    one.bind(("", port))
while True:
    for one in select.select(sockets, [], [])[0]:
        sender = one.recvfrom(9)[1]
        one.sendto(b"%s:%d" % (sender[0].encode(), sender[1]), sender)
"""
# Arguments: the source port, the target's address and the target's port.
ASK = """
import socket, sys
one = socket.socket(type=socket.SOCK_DGRAM)
one.bind(("", int(sys.argv[1])))
one.settimeout(1)
for _ in range(3):
    one.sendto(b"?", (sys.argv[2], int(sys.argv[3])))
    try:
        print(one.recv(99).decode())
        break
    except TimeoutError:
        pass
"""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab(f"nat-{os.getpid()}") as found:
        found.up(members=4, nat=ROUTERS)
        for name in names(4):
            found.exec(name, ["systemd-run", "python3", "-c", MIRROR])
        for name in names(4):
            found.wait(partial(is_mirroring, found, name), 60, f"the mirror on {name}")
        yield found


def seen(lab: Lab, name: Name, host: str, *, source: int = 6000, port: int = MIRRORS[0]) -> str:
    """Return the endpoint at which a mirror sees the appliance, or "" without an answer."""
    return lab.exec(name, ["python3", "-c", ASK, str(source), host, str(port)]).stdout.strip()


def is_mirroring(lab: Lab, name: Name) -> bool:
    return bool(seen(lab, name, "127.0.0.1"))


@pytest.mark.parametrize("name", ROUTERS)
def test_an_appliance_behind_nat_has_only_a_private_address(lab: Lab, name: Name) -> None:
    shown = lab.exec(name, ["ip", "-brief", "address", "show", "scope", "global"]).stdout
    assert [word for word in shown.split() if "/" in word] == [f"{node(name).private}/24"]


@pytest.mark.parametrize("name", names(4))
def test_with_nat_every_appliance_has_the_packaged_spec(lab: Lab, name: Name) -> None:
    argv = ["cmp", "/etc/keel/spec.yaml", "/usr/share/keel/spec.yaml"]
    assert lab.exec(name, argv, check=False).returncode == 0


@pytest.mark.parametrize("name", [HOME, CLOUD])
def test_masquerade_and_one_to_one_keep_the_port(lab: Lab, name: Name) -> None:
    found = {seen(lab, name, lab.address(PUBLIC), port=port) for port in MIRRORS}
    assert found == {f"{lab.address(name)}:6000"}


def test_random_picks_a_port_for_each_destination(lab: Lab) -> None:
    found = {seen(lab, CARRIER, lab.address(PUBLIC), port=port) for port in MIRRORS}
    assert {one.partition(":")[0] for one in found} == {lab.address(CARRIER)}
    assert len(found) > 1


def test_only_one_to_one_passes_unsolicited_packets(lab: Lab) -> None:
    found = {name: seen(lab, PUBLIC, lab.address(name)) for name in ROUTERS}
    assert found == {HOME: "", CARRIER: "", CLOUD: f"{lab.address(PUBLIC)}:6000"}


def test_a_private_address_is_not_reachable_from_behind_another_router(lab: Lab) -> None:
    assert seen(lab, HOME, node(CLOUD).private) == ""


def test_an_unsolicited_packet_does_not_occupy_the_port(lab: Lab) -> None:
    """Hole punching depends on this, because one side's packet always comes first."""
    assert seen(lab, PUBLIC, lab.address(HOME), source=6200, port=6100) == ""
    capture = lab.capture(PUBLIC, filter="udp src port 6100 and dst port 6200")
    seen(lab, HOME, lab.address(PUBLIC), source=6100, port=6200)
    assert underlay.inspect(capture.stop()).packets > 0


@pytest.mark.parametrize("name", ROUTERS)
def test_delay_loss_and_cuts_apply_behind_a_router(lab: Lab, name: Name) -> None:
    lab.set_link(name, Quality(delay_ms=50, loss_percent=20))
    pings = ping(lab, name, lab.address(PUBLIC), 200, interval=0.005)
    lab.cut(name)
    while_cut = ping(lab, name, lab.address(PUBLIC), 3)
    lab.heal(name)
    lab.set_link(name, Quality())
    assert 100 <= statistics.median(pings.times_ms) < 200
    assert 20 < pings.loss_percent < 55
    assert not while_cut.times_ms


@pytest.mark.parametrize("name", ROUTERS)
def test_a_move_changes_the_address_of_the_router_and_ends_its_mappings(
    lab: Lab, name: Name
) -> None:
    interface = ["cat", "/sys/class/net/wan0/ifindex"]
    before = lab.exec(name, interface).stdout
    assert seen(lab, name, lab.address(PUBLIC)).startswith(f"{node(name).hosts[0]}:")
    assert lab_command(lab, "move", name, "77").returncode == 0
    after = seen(lab, name, lab.address(PUBLIC))
    at_old_address = ping(lab, PUBLIC, node(name).hosts[0], 3)
    lab.move(name, 0)
    assert after.startswith("198.51.100.77:")
    assert not at_old_address.times_ms
    assert lab.exec(name, interface).stdout == before


def test_a_public_appliance_moves(lab: Lab) -> None:
    lab.move(PUBLIC, 78)
    found = seen(lab, HOME, "198.51.100.78")
    lab.move(PUBLIC, 0)
    assert found == f"{lab.address(HOME)}:6000"


@pytest.mark.parametrize(
    ("host", "error"), [("1", b"a has the address 198.51.100.1"), ("255", b"255 is not a valid")]
)
def test_a_move_to_a_taken_or_invalid_address_is_refused(lab: Lab, host: str, error: bytes) -> None:
    done = lab_command(lab, "move", HOME, host)
    assert done.returncode == 3
    assert error in done.stderr
    assert lab.address(HOME) == node(HOME).hosts[0]


def test_status_shows_the_addresses_and_the_routers(lab: Lab) -> None:
    lines = lab_command(lab, "status").stdout.decode().splitlines()
    assert lines[1:3] == ["a  on   198.51.100.1", "b  on   198.51.100.2  behind NAT (masquerade)"]


def test_a_router_and_a_move_outlast_a_power_cut_and_a_snapshot() -> None:
    with Lab(f"nat-save-{os.getpid()}") as lab:
        lab.up(members=2, nat={HOME: Nat.MASQUERADE})
        lab.kill(HOME)
        lab.move(HOME, 77)
        lab.start(HOME)
        assert ping(lab, PUBLIC, "198.51.100.77", 3).times_ms
        lab.save(lab.instance)
        try:
            lab.load(lab.instance)
        finally:
            forget_snapshot(lab.instance)
        assert ping(lab, PUBLIC, "198.51.100.77", 3).times_ms
        assert ping(lab, HOME, lab.address(PUBLIC), 3).times_ms
        assert node(HOME).private in lab.exec(HOME, ["ip", "address"]).stdout


def test_a_firewall_routes_a_prefix_and_admits_only_replies() -> None:
    with Lab(f"nat-firewall-{os.getpid()}") as lab:
        lab.up(members=2, nat={HOME: Nat.FIREWALL})
        for host, address in ((0, "2001:db8:64:2::2"), (77, "2001:db8:64:4d::2")):
            lab.move(HOME, host)
            shown = lab.exec(HOME, ["ip", "-brief", "address", "show", "scope", "global"]).stdout
            assert shown.split()[2:] == [f"{node(HOME).private}/24", f"{address}/64"]
            assert not ping(lab, PUBLIC, address, 3).times_ms
            assert all(ping(lab, HOME, public, 3).times_ms for public in node(PUBLIC).hosts)


def test_a_router_needs_an_appliance_and_ipv4() -> None:
    lab = Lab(f"nat-bad-{os.getpid()}")
    with pytest.raises(LabError, match="appliance 'b' does not exist"):
        lab.up(members=1, nat={HOME: Nat.RANDOM})
    with pytest.raises(LabError, match="need IPv4"):
        lab.up(members=2, nat={HOME: Nat.RANDOM}, family=Family.IPV6)
    with pytest.raises(LabError, match="need IPv6"):
        lab.up(members=2, nat={HOME: Nat.FIREWALL}, family=Family.IPV4)
