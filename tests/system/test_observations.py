"""The adapters that `keel mesh doctor` reads the machine with."""

import socket
from ipaddress import IPv6Address

import pytest
from pyroute2.netlink.rtnl.fibmsg import fibmsg

from keel.system.clock import SystemClock
from keel.system.links import NetlinkLinks, general_rule
from keel.system.machine import LinuxMachine
from tests.fakes.machine import FakeProc

SOCKETS = b"""\
LISTEN 0 4096 *:2379 *:* users:(("etcd",pid=7,fd=3))
LISTEN 0 4096 [::1]:2379 [::]:* users:(("my server",pid=8,fd=3))
"""


@pytest.mark.parametrize(
    ("fields", "attributes", "text"),
    [
        ({}, {"TABLE": 52}, "from all lookup 52"),
        ({}, {"TABLE": 52, "IIFNAME": "lo"}, "from all lookup 52"),
        ({"flags": 2}, {"TABLE": 51820, "FWMARK": 51820}, "not fwmark 0xca6c lookup 51820"),
        ({"action": 6, "dst_len": 8}, {"DST": "fd00::"}, "from all to fd00::/8 blackhole"),
        ({}, {"TABLE": 254, "FWMARK": 0x80000}, None),
        ({}, {"TABLE": 7, "SRC": "2001:db8::1"}, None),
        ({"tos": 0x10}, {"TABLE": 7}, None),
        ({}, {"TABLE": 7, "TUN_ID": 5}, None),
        ({}, {"TABLE": 7, "OF_A_LATER_KERNEL": 1}, None),
        ({}, {"TABLE": 7, "PROTOCOL": 0, "SUPPRESS_PREFIXLEN": 2**32 - 1}, "from all lookup 7"),
        ({"action": 2}, {"GOTO": 32766}, None),
    ],
)
def test_only_rules_for_ordinary_packets_are_read(fields, attributes, text):
    message = fibmsg()
    usual = {"family": socket.AF_INET6, "dst_len": 0, "tos": 0, "action": 1, "flags": 0}
    message.update(usual | fields)
    message["attrs"] = [(f"FRA_{name}", value) for name, value in attributes.items()]
    rule = general_rule(message)
    assert (rule and rule.text) == text


def test_the_kernel_lists_its_rules_by_priority():
    priorities = [rule.priority for rule in NetlinkLinks().rules()]
    assert priorities == sorted(priorities)
    assert NetlinkLinks().table_for(IPv6Address("::1")) in (None, 254, 255)


def test_listeners_and_firewall_rules():
    proc = FakeProc()
    proc.answers["ss",] = SOCKETS
    proc.answers["nft",] = b"table inet keel {\n}\n"
    machine = LinuxMachine(proc, SystemClock())
    expected = ((IPv6Address("::"), "etcd", 7), (IPv6Address("::1"), "my server", 8))
    assert machine.listeners(2379) == expected
    assert machine.firewall_rules().startswith("table inet keel")


@pytest.mark.parametrize(
    ("socket_", "expected"),
    [
        ('127.0.0.1:2379 0.0.0.0:* users:(("etcd",pid=7,fd=3))', "etcd (process 7)"),
        ("0.0.0.0:2379 0.0.0.0:*", "another program"),
        ("*:2379 *:*", "another program"),
        ("[::ffff:127.0.0.1]:2379 *:*", "another program"),
        ("127.0.0.2:2379 0.0.0.0:*", None),
        ("10.0.0.0:2379 0.0.0.0:*", None),
        ("[::]:2379 [::]:*", None),
    ],
)
def test_only_a_socket_that_covers_the_ipv4_loopback_is_found(socket_, expected):
    proc = FakeProc()
    own = 'LISTEN 0 4096 [::1]:2379 [::]:* users:(("etcd",pid=8,fd=3))'
    proc.answers["ss",] = f"LISTEN 0 4096 {socket_}\n{own}\n".encode()
    assert LinuxMachine(proc, SystemClock()).ipv4_loopback_listener(2379) == expected


def test_proxy_variables_are_read_from_every_place(tmp_path, monkeypatch):
    (tmp_path / "etc").mkdir()
    lines = 'PATH=/bin\nexport https_proxy="http://p"\n#http_proxy=off\nNO_PROXY=a, b\n'
    (tmp_path / "etc/environment").write_text(lines)
    proc = FakeProc()
    proc.answers["systemctl",] = b"LANG=C\nno_proxy=$'*'\n"
    monkeypatch.setenv("ALL_PROXY", "socks5://q")
    places = LinuxMachine(proc, SystemClock(), root=tmp_path).proxy_variables()
    assert places["/etc/environment"] == {"https_proxy": "http://p", "NO_PROXY": "a, b"}
    assert places["systemd's environment"] == {"no_proxy": "*"}
    assert places["this shell"]["ALL_PROXY"] == "socks5://q"


def test_an_ss_that_closes_nothing_and_reports_no_error_is_noticed():
    proc = FakeProc()
    assert not LinuxMachine(proc, SystemClock()).can_close_connections()
    (call,) = proc.calls
    assert call.argv[-2] == "src"
    assert call.argv[-1].startswith("127.0.0.1:")


def test_forwarding_is_read_for_each_interface(tmp_path):
    for name, value in {"ipv4/conf/br.7": 0, "ipv4/conf/keel0": 1, "ipv6/conf/all": 0}.items():
        (tmp_path / "proc/sys/net" / name).mkdir(parents=True)
        (tmp_path / "proc/sys/net" / name / "forwarding").write_text(f"{value}\n")
    machine = LinuxMachine(FakeProc(), SystemClock(), root=tmp_path)
    assert machine.forwarding_off(("br.7", "keel0"), 4) == ("net.ipv4.conf.br/7.forwarding",)
    assert machine.forwarding_off(("br.7", "keel0"), 6) == ("net.ipv6.conf.all.forwarding",)


@pytest.mark.parametrize(("tables", "filters"), [("", False), ("nat", False), ("filter", True)])
def test_the_tables_of_iptables_legacy_are_noticed(tmp_path, tables, filters):
    (tmp_path / "proc/net").mkdir(parents=True)
    (tmp_path / "proc/net/ip_tables_names").write_text(tables)
    assert LinuxMachine(FakeProc(), SystemClock(), root=tmp_path).has_legacy_firewall() == filters
