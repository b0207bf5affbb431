"""keel.system.wireguard: the exact commands, against fakes of wg and ip."""

import base64
import json
import shutil
import socket
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Network

import pytest

from keel.mesh.membership.key_pairs import wg_pair
from keel.ports import Completed, WgBackend, WgPeer
from keel.ports.wireguard import Bbr
from keel.results.errors import (
    BadValue,
    DeadlinePassed,
    DiskTrouble,
    Exit,
    PortTaken,
    ProcFailed,
    Refused,
)
from keel.system.wireguard import WireGuardTools
from keel.values.types import Endpoint, Secret, WgKey
from tests.cases import cases
from tests.fakes.clock import VirtualClock
from tests.fakes.effects import Effects
from tests.fakes.machine import FakeProc, FakeUnits
from tests.raises import raises

PRIVATE = Secret(bytes(range(32)))
PRIVATE_TEXT = base64.b64encode(bytes(range(32))) + b"\n"
KEY = WgKey(base64.b64encode(b"\x01" * 32).decode())
OTHER = WgKey(base64.b64encode(b"\x02" * 32).decode())
ADDRESS = IPv6Address("fd00:1:2::1")
PREFIX = IPv6Network("fd00:1:2::/64")
UNIT = "keel-wireguard@keel0.service"
SHOW_LINK = ("ip", "-j", "-d", "address", "show", "dev", "keel0")
SHOW_DEVICE = ("wg", "show", "keel0", "dump")
ADD_LINK = ("ip", "link", "add", "dev", "keel0", "type", "wireguard")


def _failed(text, returncode=1):
    return Completed(returncode=returncode, stdout=b"", stderr=text.encode())


ABSENT = _failed('Device "keel0" does not exist.\n')


def _link(*, kind="wireguard", mtu=1280, up=True, addresses=(), batch=1):
    """An address has the form `HOST/LENGTH`, and its flags follow after blanks."""
    words = [each.replace("/", " ").split() for each in addresses]
    link = {
        "flags": ["UP"] if up else [],
        "mtu": mtu,
        "gso_max_segs": batch,
        "linkinfo": {"info_kind": kind},
        "addr_info": [
            {
                "family": "inet6" if ":" in host else "inet",
                "local": host,
                "prefixlen": int(length),
                "scope": "global",
                **dict.fromkeys(flags, True),
            }
            for host, length, *flags in words
        ],
    }
    return json.dumps([link]).encode()


def _dump(*peers, port=51820, key=OTHER):
    lines = [f"{OTHER}\t{key}\t{port}\toff", *peers]
    return "".join(f"{line}\n" for line in lines).encode()


class Played:
    """A machine with one interface, as far as these commands go."""

    def __init__(self, root):
        self.switch = root / "proc/sys/net/ipv6/conf/keel0/disable_ipv6"
        self.loopback_switch = root / "proc/sys/net/ipv6/conf/lo/disable_ipv6"
        for switch in (self.switch, self.loopback_switch):
            switch.parent.mkdir(parents=True)
            switch.write_text("0\n")
        self.tun = root / "dev/net/tun"
        self.program = root / "usr/bin/wireguard-go"
        for path in (self.tun, self.program):
            path.parent.mkdir(parents=True)
            path.touch()
        self.proc = FakeProc()
        self.units = FakeUnits(Effects())
        self.clock = VirtualClock()
        self.tools = WireGuardTools(self.proc, self.units, self.clock, root=root)
        self.proc.answers[SHOW_LINK] = _link()
        self.proc.answers[SHOW_DEVICE] = _dump()

    def changes(self):
        """Return every command that changes something, with its stdin."""
        looking = (SHOW_LINK, SHOW_DEVICE)
        return [(" ".join(c.argv), c.stdin) for c in self.proc.calls if c.argv not in looking]


@pytest.fixture
def played(tmp_path):
    return Played(tmp_path)


def test_an_interface_of_another_kind_is_refused(played):
    played.proc.answers[SHOW_LINK] = _link(kind="bridge")
    with raises(Refused, "interface-taken"):
        played.tools.show("keel0")


@cases(
    "kind, backend",
    {
        "kernel": ("wireguard", WgBackend.KERNEL),
        "wireguard-go": ("tun", WgBackend.USERSPACE),
    },
)
def test_the_backend_is_derived_from_the_kind_of_link(played, kind, backend):
    played.proc.answers[SHOW_LINK] = _link(kind=kind, addresses=("fd00:1:2::1/128",))
    device = played.tools.show("keel0")
    assert (device.backend, device.addresses, device.port) == (backend, (ADDRESS,), 51820)


def test_a_kernel_interface_is_created_and_gets_its_key_on_stdin(played):
    made = iter([ABSENT, _link(up=False, mtu=1420), _link(up=False, mtu=1420)])
    played.proc.answers[SHOW_LINK] = lambda _: next(made)
    played.proc.answers[SHOW_DEVICE] = _dump(port=0)
    device = played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert device.backend is WgBackend.KERNEL
    assert played.changes() == [
        (" ".join(ADD_LINK), b""),
        ("wg set keel0 listen-port 51820 private-key /dev/stdin", PRIVATE_TEXT),
        ("ip link set dev keel0 mtu 1280 up", b""),
    ]
    assert played.units.effects.done == []


def test_an_mtu_that_is_too_small_for_ipv6_is_raised_first(played):
    def restore_ipv6(_call):
        played.switch.write_text("1\n")
        return b""

    played.switch.unlink()
    played.proc.answers[SHOW_LINK] = _link(mtu=1000)
    played.proc.answers["ip", "link", "set", "dev", "keel0", "mtu"] = restore_ipv6
    played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert played.changes()[0] == ("ip link set dev keel0 mtu 1280", b"")


def test_an_interface_that_is_up_keeps_its_socket_and_gets_only_its_key(played):
    played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert played.changes() == [("wg set keel0 private-key /dev/stdin", PRIVATE_TEXT)]
    assert len(played.proc.calls) == 3  # Link and device are read only once.


def test_an_interface_that_matches_is_left_alone(played):
    played.proc.answers[SHOW_DEVICE] = _dump(key=wg_pair(PRIVATE).public)
    played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert played.changes() == []


@cases(
    "command, words",
    {
        "wireguard-go": (
            ["wg", "set", "keel0", "listen-port", "51820", "private-key", "/dev/stdin"],
            "Unable to modify interface: Address already in use",
        ),
        "kernel": (
            ["ip", "link", "set", "dev", "keel0", "mtu", "1280", "up"],
            "RTNETLINK answers: Address already in use",
        ),
    },
)
def test_a_port_in_use_is_reported_with_its_number(played, command, words):
    played.proc.answers[SHOW_LINK] = _link(up=False)
    played.proc.answers[SHOW_DEVICE] = _dump(port=0)
    played.proc.answers[tuple(command)] = _failed(words)
    with pytest.raises(PortTaken) as caught:
        played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert caught.value.exit is Exit.INCOMPLETE
    assert "UDP port 51820 is already in use" in caught.value.summary()
    assert "sport = :51820" in caught.value.remedy()


def test_the_mtu_is_never_under_1280(played):
    played.proc.answers[SHOW_LINK] = _link(mtu=1500)
    played.tools.raise_interface("keel0", port=51820, mtu=1000, private=PRIVATE)
    assert played.changes()[-1] == ("ip link set dev keel0 mtu 1280 up", b"")


@pytest.mark.parametrize(
    "words", ["Error: Unknown device type.", "RTNETLINK answers: Operation not supported"]
)
def test_without_kernel_support_the_unit_of_wireguard_go_is_started_and_awaited(played, words):
    links = iter([ABSENT, ABSENT, *[_link(kind="tun")] * 9])
    dumps = iter([_failed("Unable to access interface"), *[_dump()] * 9])
    played.proc.answers[SHOW_LINK] = lambda _: next(links)
    played.proc.answers[SHOW_DEVICE] = lambda _: next(dumps)
    played.proc.answers[ADD_LINK] = _failed(words, 2)
    device = played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert device.backend is WgBackend.USERSPACE
    assert played.units.effects.done == [f"start {UNIT}"]
    assert played.clock.monotonic() == pytest.approx(0.2)


def test_a_wireguard_go_that_creates_no_interface_times_out_with_the_units_name(played):
    played.proc.answers[SHOW_LINK] = ABSENT
    played.proc.answers[ADD_LINK] = _failed("Error: Unknown device type.", 2)
    with pytest.raises(DeadlinePassed, match=UNIT):
        played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert played.clock.monotonic() == pytest.approx(10, abs=0.2)


@cases(
    "lost, cause",
    {"device": ("tun", "/dev/net/tun: no such"), "program": ("program", "not installed")},
)
def test_what_wireguard_go_lacks_is_named_unless_the_kernel_has_wireguard(played, lost, cause):
    played.proc.answers["wg", "show"] = _failed(
        "Unable to access interface: Protocol not supported"
    )
    played.tools.check_support("keel0")
    getattr(played, lost).unlink()
    with pytest.raises(Refused, match=cause):
        played.tools.check_support("keel0")
    played.proc.answers["wg", "show"] = _failed("Unable to access interface: No such device")
    played.tools.check_support("keel0")


def test_a_refused_connection_is_a_response(played):
    loopback = IPv6Address("::1")
    with socket.socket(socket.AF_INET6) as closed:
        closed.bind(("::1", 0))
        tools = WireGuardTools(
            played.proc, played.units, played.clock, ping_port=closed.getsockname()[1]
        )
        assert tools.responding([loopback]) == {loopback}


def test_another_error_is_not_mistaken_for_a_missing_kernel_module(played):
    played.proc.answers[SHOW_LINK] = ABSENT
    played.proc.answers[ADD_LINK] = _failed("RTNETLINK answers: Operation not permitted", 2)
    with pytest.raises(ProcFailed):
        played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert played.units.effects.done == []


ROUTE = "ip -batch -"
ADD = "ip -6 address add fd00:1:2::1/128 dev keel0 nodad"


@cases(
    "there, commands",
    {
        "none": ((), [ADD, ROUTE]),
        "the right one": (("fd00:1:2::1/128",), [ROUTE]),
        "the temporary one goes after its own is there": (
            ("fd00:1:2:0:ffff::9/128",),
            [ADD, ROUTE, "ip -6 address del fd00:1:2:0:ffff::9/128 dev keel0"],
        ),
        "with another prefix length": (
            ("fd00:1:2::1/64",),
            ["ip -6 address del fd00:1:2::1/64 dev keel0", ADD, ROUTE],
        ),
    },
)
def test_exactly_one_address_stays(played, there, commands):
    played.proc.answers[SHOW_LINK] = _link(addresses=there)
    played.tools.set_address("keel0", ADDRESS, PREFIX)
    assert [command for command, _ in played.changes()] == commands

    assert played.proc.calls[commands.index(ROUTE) + 1].stdin.decode() == PREFIX_ROUTE


PREFIX_ROUTE = "route replace fd00:1:2::/64 dev keel0\n"
RELAY_ROUTE = "route replace 245.0.0.0/8 dev keel0 mtu lock 1480\n"


@cases(
    "there, commands",
    {
        "none": ((), "address replace 245.0.0.3/32 dev keel0 noprefixroute\n"),
        "the right one": (("245.0.0.3/32",), ""),
        "the number has changed": (
            ("245.0.0.4/32", "10.0.0.1/24"),
            "address del 245.0.0.4/32 dev keel0\n"
            "address replace 245.0.0.3/32 dev keel0 noprefixroute\n",
        ),
        "the range was removed": (
            ("245.0.0.3/8 noprefixroute", "10.77.0.5/16 noprefixroute"),
            "address del 10.77.0.5/16 dev keel0\n"
            "address replace 245.0.0.3/32 dev keel0 noprefixroute\n"
            "address del 245.0.0.3/8 dev keel0\n",
        ),
    },
)
def test_exactly_one_relay_address_stays(played, there, commands):
    played.proc.answers[SHOW_LINK] = _link(addresses=(f"{ADDRESS}/128", *there))
    played.tools.set_address("keel0", ADDRESS, PREFIX, IPv4Address("245.0.0.3"))
    _, batch = played.proc.calls
    assert batch.stdin.decode() == PREFIX_ROUTE + commands + RELAY_ROUTE


@cases(
    "there, commands",
    {
        "the right ones": (("245.0.0.3/8 noprefixroute", "10.77.0.5/16 noprefixroute"), []),
        "the range has changed": (
            ("245.0.0.3/8 noprefixroute", "10.78.0.9/16 noprefixroute"),
            [
                "address del 10.78.0.9/16 dev keel0",
                "address replace 10.77.0.5/16 dev keel0 noprefixroute",
            ],
        ),
        "the number has changed": (
            ("245.0.0.4/8 noprefixroute", "10.77.0.5/16 noprefixroute"),
            [
                "address del 245.0.0.4/8 dev keel0",
                "address replace 245.0.0.3/8 dev keel0 noprefixroute",
            ],
        ),
        "an earlier release has set them": (
            ("245.0.0.3/32", "10.77.0.5/32"),
            [
                "address replace 245.0.0.3/8 dev keel0 noprefixroute",
                "address replace 10.77.0.5/16 dev keel0 noprefixroute",
                "address del 245.0.0.3/32 dev keel0",
                "address del 10.77.0.5/32 dev keel0",
            ],
        ),
    },
)
def test_two_ipv4_addresses_have_prefixes_and_each_route_names_its_source(played, there, commands):
    played.proc.answers[SHOW_LINK] = _link(addresses=(f"{ADDRESS}/128", *there))
    own = IPv4Interface("10.77.0.5/16")
    played.tools.set_address("keel0", ADDRESS, PREFIX, IPv4Address("245.0.0.3"), own)
    assert played.proc.calls[-1].stdin.decode().splitlines()[1:] == [
        *commands,
        f"{RELAY_ROUTE.strip()} src 245.0.0.3",
        "route replace 10.77.0.0/16 dev keel0 src 10.77.0.5",
    ]


BATCH = ("ip", "-batch", "-")


def route_with_bbr(played):
    played.proc.answers[SHOW_LINK] = _link(addresses=(f"{ADDRESS}/128",))
    relay, own = IPv4Address("245.0.0.3"), IPv4Interface("10.77.0.5/16")
    played.tools.set_address("keel0", ADDRESS, PREFIX, relay, own, bbr=True)
    return [stdin.decode() for _, stdin in played.changes()]


def test_bbr_is_selected_for_the_prefix_and_for_the_ipv4_range(played):
    (script,) = route_with_bbr(played)
    assert [line for line in script.splitlines() if "congctl" in line] == [
        "route replace fd00:1:2::/64 dev keel0 congctl bbr",
        "route replace 10.77.0.0/16 dev keel0 src 10.77.0.5 congctl bbr",
    ]


def test_without_the_module_the_same_routes_are_set_without_bbr(played):
    refusal = _failed("Error: Unknown tcp congestion algorithm.\nCommand failed -:1\n")
    played.proc.answers[BATCH] = lambda call: refusal if b"congctl" in call.stdin else b""
    first, second = route_with_bbr(played)
    assert second == first.replace(" congctl bbr", "") != first


def test_another_failure_of_the_batch_is_not_hidden(played):
    played.proc.answers[BATCH] = _failed("Error: Invalid prefsrc address.\nCommand failed -:4\n")
    with pytest.raises(ProcFailed):
        route_with_bbr(played)
    assert len(played.changes()) == 1


@cases(
    "options, algorithms, expected",
    {
        "selected": ("congctl bbr", "reno cubic bbr", Bbr.ON),
        "loaded": ("", "reno cubic bbr", Bbr.OFF),
        "not loaded": ("", "reno cubic", Bbr.MISSING),
        "hidden": ("", None, Bbr.MISSING),
    },
)
def test_bbr_is_read_from_the_route(played, tmp_path, options, algorithms, expected):
    route = f"{PREFIX} metric 1024 {options} pref medium\n"
    played.proc.answers["ip", "-6", "route", "show", "dev", "keel0"] = route.encode()
    if algorithms:
        (tmp_path / "proc/sys/net/ipv4").mkdir()
        (tmp_path / "proc/sys/net/ipv4/tcp_available_congestion_control").write_text(algorithms)
    assert played.tools.bbr("keel0") is expected


def test_the_peers_are_read_with_one_program(played):
    played.proc.answers[SHOW_DEVICE] = _dump(THERE)
    assert [peer.key for peer in played.tools.peers("keel0")] == [KEY]
    assert len(played.proc.calls) == 1
    played.proc.answers[SHOW_DEVICE] = _failed("Unable to access interface: No such device")
    assert played.tools.peers("keel0") == ()


def test_a_ping_opens_a_connection_and_leaves_no_socket(played):
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as server:
        port = server.getsockname()[1]
        tools = WireGuardTools(played.proc, played.units, VirtualClock(), ping_port=port)
        tools.send_ping(IPv6Address("::1"))
        server.settimeout(10)
        with server.accept()[0] as connection:  # On the loopback, the response is immediate.
            assert connection.recv(1) == b""


def test_a_new_endpoint_changes_nothing_else(played):
    played.tools.set_endpoint("keel0", KEY, Endpoint.parse("245.0.16.3:51820"))
    (call,) = played.proc.calls
    assert " ".join(call.argv) == f"wg set keel0 peer {KEY} endpoint 245.0.16.3:51820"


PEER = WgPeer(key=KEY, allowed=IPv6Address("fd00:1:2::7"))
THERE = f"{KEY}\t(none)\t203.0.113.1:5\tfd00:1:2::7/128\t0\t0\t0\toff"
THERE_WITH_PSK = THERE.replace("(none)", OTHER)


@cases(
    "peer, there, command, stdin",
    {
        "plain": (PEER, [], "persistent-keepalive 10 allowed-ips fd00:1:2::7/128", b""),
        "with relay networks": (
            WgPeer(key=KEY, allowed=PEER.allowed, ipv4_networks=(IPv4Network("245.0.0.7/32"),)),
            [],
            "persistent-keepalive 10 allowed-ips fd00:1:2::7/128,245.0.0.7/32",
            b"",
        ),
        "the learned endpoint is left alone": (
            PEER,
            [THERE],
            "persistent-keepalive 10 allowed-ips fd00:1:2::7/128",
            b"",
        ),
        "endpoint": (
            WgPeer(key=KEY, allowed=PEER.allowed, endpoint=Endpoint.parse("[2001:db8::1]:7")),
            [],
            "endpoint [2001:db8::1]:7 persistent-keepalive 10 allowed-ips fd00:1:2::7/128",
            b"",
        ),
        "preshared key": (
            WgPeer(key=KEY, allowed=PEER.allowed, preshared=PRIVATE, keepalive_seconds=25),
            [THERE_WITH_PSK],
            "preshared-key /dev/stdin persistent-keepalive 25 allowed-ips fd00:1:2::7/128",
            PRIVATE_TEXT,
        ),
        "preshared key taken away": (
            PEER,
            [THERE_WITH_PSK],
            "preshared-key /dev/null persistent-keepalive 10 allowed-ips fd00:1:2::7/128",
            b"",
        ),
    },
)
def test_a_peer_is_set_in_one_command(played, peer, there, command, stdin):
    played.proc.answers[SHOW_DEVICE] = _dump(*there)
    played.tools.set_peer("keel0", peer)
    assert played.changes() == [(f"wg set keel0 peer {KEY} {command}", stdin)]


def test_dropping_the_kernels_interface_deletes_it_once(played):
    played.tools.drop_interface("keel0")
    played.proc.answers[SHOW_LINK] = ABSENT
    played.tools.drop_interface("keel0")
    assert played.changes() == [("ip link delete dev keel0", b"")]
    assert played.units.effects.done == []


def test_dropping_a_wireguard_go_interface_stops_its_unit(played):
    played.units.unit(UNIT).active = True
    played.proc.answers[SHOW_LINK] = _link(kind="tun")
    played.tools.drop_interface("keel0")
    assert played.changes() == []
    assert played.units.effects.done == [f"stop {UNIT}"]


def test_ipv6_is_enabled_on_the_interface_if_the_host_disables_it(played):
    played.switch.write_text("1\n")
    played.loopback_switch.write_text("1\n")
    played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert played.switch.read_text() == played.loopback_switch.read_text() == "0\n"


def test_a_failure_to_enable_ipv6_names_the_sysctl_file(played):
    """As in a container, whose /proc/sys is read-only."""
    played.switch.unlink()
    played.switch.mkdir()
    with pytest.raises(DiskTrouble) as caught:
        played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert caught.value.path == played.switch


def test_a_kernel_without_ipv6_is_refused_before_anything_is_made(played):
    shutil.rmtree(played.switch.parents[2])
    with pytest.raises(Refused) as caught:
        played.tools.show("keel0")
    assert (caught.value.rule, played.changes()) == ("no-ipv6", [])


def _raise(tools):
    tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)


@cases(
    "command, act",
    {
        "a look": (SHOW_LINK, lambda tools: tools.show("keel0")),
        "a look by wg": (SHOW_DEVICE, _raise),
        "a key": (("wg", "set"), _raise),
        "an address": (
            ("ip", "-6", "address", "add"),
            lambda tools: tools.set_address("keel0", ADDRESS, PREFIX),
        ),
        "a peer": (("wg", "set"), lambda tools: tools.set_peer("keel0", PEER)),
    },
)
def test_a_failure_of_wg_or_ip_is_an_error(played, command, act):
    played.proc.answers[command] = _failed("Operation not permitted")
    with pytest.raises(ProcFailed):
        act(played.tools)


@cases(
    "kind, key, is_changed",
    {
        "a new interface of wireguard-go": ("tun", "(none)", True),
        "a configured interface": ("tun", OTHER, False),
        "a new interface of the kernel": ("wireguard", "(none)", False),
    },
)
def test_only_a_new_wireguard_go_is_kept_from_sending_batches(played, kind, key, is_changed):
    played.proc.answers[SHOW_LINK] = _link(kind=kind, batch=65535)
    played.proc.answers[SHOW_DEVICE] = _dump(key=key)
    played.tools.raise_interface("keel0", port=51820, mtu=1280, private=PRIVATE)
    assert (("ip link set dev keel0 gso_max_segs 1", b"") in played.changes()) is is_changed


@cases(
    "link, allowed, packets",
    {
        "allowed": (_link(kind="tun", batch=1), True, 65535),
        "stopped": (_link(kind="tun", batch=65535), False, 1),
        "already allowed": (_link(kind="tun", batch=65535), True, None),
        "already stopped": (_link(kind="tun", batch=1), False, None),
        "the kernel's WireGuard": (_link(batch=65535), False, None),
        "no interface": (ABSENT, True, None),
    },
)
def test_batches_are_set_only_if_that_changes_wireguard_go(played, link, allowed, packets):
    played.proc.answers[SHOW_LINK] = link
    assert played.tools.set_batches("keel0", allowed=allowed) is bool(packets)
    wanted = [(f"ip link set dev keel0 gso_max_segs {packets}", b"")] if packets else []
    assert played.changes() == wanted


def test_the_fragmented_packets_of_both_ip_versions_are_counted(played, tmp_path):
    counters = tmp_path / "proc/net"
    counters.mkdir()
    (counters / "snmp").write_text("Ip: ReasmOKs FragOKs FragCreates\nIp: 1 20 40\nIcmp: InMsgs\n")
    (counters / "snmp6").write_text("Ip6ReasmOKs  \t5\nIp6FragOKs  \t3\nIp6FragCreates  \t6\n")
    assert played.tools.fragmented_packets() == 23
    (counters / "snmp6").write_text("")
    with pytest.raises(BadValue):
        played.tools.fragmented_packets()


def test_the_outer_peer_is_the_one_into_which_the_kernel_routes_an_address(played):
    inside, outside = IPv4Address("10.8.0.3"), IPv4Address("203.0.113.3")
    answers = played.proc.answers
    answers["wg", "show", "interfaces"] = b"keel0\n"
    assert played.tools.outer_peers("keel0", [inside]) == {}
    assert len(played.proc.calls) == 1
    answers["wg", "show", "interfaces"] = b"keel0 wg0 wg1\n"
    answers["wg", "show", "wg1"] = b"an unrelated tunnel, which must not be read"
    answers["wg", "show", "wg0"] = _dump(f"{KEY}\t(none)\t(none)\t0.0.0.0/0\t0\t0\t0\toff")
    answers["ip", "route", "get", str(inside)] = b"10.8.0.3 dev wg0 table 51820 src 10.8.0.2\n"
    answers["ip", "route", "get", str(outside)] = b"203.0.113.3 via 192.0.2.1 dev eth0\n"
    found = played.tools.outer_peers("keel0", [inside, outside])
    assert {address: peer.key for address, peer in found.items()} == {inside: KEY}


def test_a_datagram_is_too_short_for_wireguard(played):
    with socket.socket(type=socket.SOCK_DGRAM) as receiver:
        receiver.bind(("127.0.0.1", 0))
        port = receiver.getsockname()[1]
        played.tools.send_datagram(Endpoint(host=IPv4Address("127.0.0.1"), port=port))
        assert len(receiver.recv(100)) < 32
