"""A packet counts as dropped only if the rules leave no doubt."""

from ipaddress import ip_address

import pytest

from keel.mesh.doctor.nft_rules import Packet, find_drop, find_suspects, parse, priorities
from keel.values.record_types import replace

UDP = Packet(hook="input", version=4, protocol="udp", port=51820, not_interfaces=("lo", "keel0"))
TCP = Packet(hook="input", version=6, protocol="tcp", port=4780, interface="keel0")


def ruleset(rules, policy="drop", family="inet", **chains):
    chains["input"] = f"type filter hook input priority filter; policy {policy};\n{rules}"
    chains["forward"] = "type filter hook forward priority filter; policy drop;"
    lines = [f"table {family} filter {{"]
    for name, text in chains.items():
        lines += [f"\tchain {name} {{", *(f"\t\t{line}" for line in text.splitlines()), "\t}", ""]
    return "\n".join((*lines, "\tset blocked {", "\t\ttype ipv4_addr", "\t}", "}"))


def dropped(text):
    """Return the protocols of the packets that are dropped."""
    return " ".join(packet.protocol for packet in (UDP, TCP) if find_drop(parse(text), packet))


@pytest.mark.parametrize(
    ("rule", "protocols"),
    [
        ('iif "lo" accept', "udp tcp"),
        ("ct state established,related counter accept", "udp tcp"),
        ("ct state vmap { invalid : drop, established : accept }", "udp tcp"),
        ("ct status dnat accept", "udp tcp"),
        ("icmpv6 type { nd-router-advert, nd-neighbor-solicit } accept", "udp tcp"),
        ("meta l4proto ipv6-icmp accept", "udp tcp"),
        ("udp sport 67 udp dport 68 accept", "udp tcp"),
        ('tcp dport 22 accept comment "udp dport 51820 accept"', "udp tcp"),
        ("udp dport 51820 accept", "tcp"),
        ("udp dport { 53, 51000-52000 } ct state new accept", "tcp"),
        ("udp dport @open accept", "tcp"),
        ("ip saddr 203.0.113.0/24 accept", "tcp"),
        ("meta nfproto ipv4 accept", "tcp"),
        ('iifname "eth0" accept', "tcp"),
        ('iifname != "keel0" accept', "tcp"),
        ('iifname "keel0" tcp dport { 2379, 2380, 4780 } accept', "udp"),
        ("iifname @trusted accept", ""),
        ('iifname "keel*" meta l4proto tcp accept', "udp"),
        ("meta l4proto 17 accept", "tcp"),
        ("meta l4proto != tcp ct state new accept", "tcp"),
        ("meta l4proto != icmp ct state new accept", ""),
        ('iifname . tcp dport { "keel0" . 4780 } accept', "udp"),
        ("ct state vmap { new : accept }", ""),
        ('iifname vmap { "eth0" : jump other }', ""),
        ("queue flags bypass to 0", ""),
    ],
)
def test_what_passes_a_chain_that_drops_by_default(rule, protocols):
    assert dropped(ruleset(rule)) == protocols


@pytest.mark.parametrize(
    ("condition", "protocols"),
    [
        ("udp sport 123", "udp tcp"),
        ("udp sport != 123", "tcp"),
        ("th sport < 1024", "udp tcp"),
        ("th sport >= 51820", ""),
        ("th dport > 4780", "tcp"),
        ("udp sport . udp dport { 0-65535 . 53, 53 . 0-65535 }", "udp tcp"),
        ("udp sport . udp dport { 0-65535 . 51820, 51820 . 0-65535 }", "tcp"),
        ("meta l4proto . th dport { tcp . 22, udp . 4780 }", "udp tcp"),
        ("meta l4proto . th dport @open", ""),
        ("meta mark . udp dport { 0x00000001 . 53 }", "tcp"),
        ("udp dport . meta mark { 53 . 0x00000001 }", "tcp"),
        ('iifname "lo" meta mark . th dport @open', "udp tcp"),
        ("ip saddr 127.0.0.0/8", "udp tcp"),
        ("ip saddr 127.0.0.1-128.0.0.1", "tcp"),
        ("ip saddr & 0.0.0.255 == 0.0.0.5", "tcp"),
        ("ip daddr { 224.0.0.251, 255.255.255.255 }", "udp tcp"),
        ("ip6 saddr fe80::/10", "udp tcp"),
        ("ip6 saddr fc00::/7", "udp"),
        ("ip6 daddr ff02::fb", "udp tcp"),
        ("meta pkttype { broadcast, multicast }", "udp tcp"),
        ("pkttype broadcast", "udp tcp"),
        ("meta pkttype host", ""),
        ("fib daddr type multicast", "udp tcp"),
        ("fib saddr type local", "udp tcp"),
        ("fib saddr . iif oif exists", ""),
        ("meta l4proto 47", "udp tcp"),
        ("sctp dport 9", "udp tcp"),
        ("esp spi 1", "udp tcp"),
        ("tcp flags & (fin | syn | rst | ack) != syn", "udp tcp"),
        ("tcp flags & (fin | syn | rst | ack) == syn", "udp"),
        ("tcp flags & (syn | ack) == syn | ack", "udp tcp"),
        ("tcp flags != syn / fin,syn,rst,ack", "udp tcp"),
        ("tcp flags syn / fin,syn,rst,ack", "udp"),
        ("tcp flags ack", "udp tcp"),
        ("tcp flags syn,ack", "udp"),
        ("tcp flags ! syn", "udp tcp"),
        ("tcp flags == rst", "udp tcp"),
    ],
)
def test_a_rule_for_other_packets_does_not_open_the_chain(condition, protocols):
    tables = parse(ruleset(f"{condition} accept"))
    packets = (replace(UDP, source_port=51820), replace(TCP, source_port=54321))
    assert " ".join(one.protocol for one in packets if find_drop(tables, one)) == protocols


@pytest.mark.parametrize(
    ("rule", "protocols"),
    [
        ('udp dport 51820 counter log prefix "no way: " level info drop', "udp"),
        ("reject with icmpx admin-prohibited", "udp tcp"),
        ("reject with icmp port-unreachable", "udp"),
        ("reject with icmpv6 admin-prohibited", "tcp"),
        ("reject with tcp reset", "tcp"),
        ("meta l4proto tcp reject with tcp reset", "tcp"),
        ('iifname "keel0" drop', "tcp"),
        ("ip saddr @blocked drop", ""),
        ("ct state invalid drop", ""),
        ("limit rate over 10/second drop", ""),
        ("return\ndrop", ""),
    ],
)
def test_what_a_rule_certainly_drops(rule, protocols):
    assert dropped(ruleset(rule, "accept")) == protocols


@pytest.mark.parametrize(
    ("rules", "other", "protocols"),
    [
        ("jump other\ndrop", "udp dport 51820 accept", "tcp"),
        ("jump other", "tcp dport 4780 drop", "tcp"),
        ("jump other", "fib daddr type local return\ndrop", ""),
        ("jump other\ndrop", "fib daddr type local return\ndrop", "udp tcp"),
        ("meta mark 0x1 jump other", "drop", ""),
        ("goto other\ndrop", "counter", ""),
        ("jump other\ndrop", "jump other", ""),
    ],
)
def test_jumps(rules, other, protocols):
    assert dropped(ruleset(rules, "accept", other=other)) == protocols


@pytest.mark.parametrize("name", ["log", "log-accept", "accept-and-log", "counter.in"])
def test_the_name_of_a_chain_is_not_a_statement(name):
    assert dropped(ruleset(f"counter jump {name}", **{name: "log\naccept"})) == ""


def suspects(text):
    packet = replace(UDP, own_address=ip_address("203.0.113.1"))
    return [drop.rule for drop in find_suspects(parse(text), packet)]


@pytest.mark.parametrize(
    ("rule", "is_suspect"),
    [
        ("ip saddr @blocked counter drop", True),
        ("ip saddr 198.51.100.2 reject", True),
        ("limit rate over 10/second drop", True),
        ("udp dport 1-65535 dnat to 10.8.0.9", True),
        ("ip daddr 203.0.113.1 dnat ip to 10.8.0.9", True),
        ("fib daddr type local udp dport != 53 redirect", True),
        ('ip protocol udp xt target "DNAT"', True),
        ("ip saddr vmap @verdicts", True),
        ("udp dport != { 53, 51820 } dnat to 10.8.0.9", False),
        ("tcp dport 1-65535 dnat to 10.8.0.9", False),
        ('ip daddr 172.17.0.2 iifname != "docker0" drop', False),
        ("ip6 saddr @blocked drop", False),
        ("ct state vmap { invalid : drop, established : accept }", False),
        ("ct status dnat accept", False),
        ("fib daddr type broadcast drop", False),
        ("fib saddr . mark oif missing drop", False),
        ("rt type 0 drop", False),
        ('counter comment "dnat to home"', False),
    ],
)
def test_what_may_take_a_first_packet(rule, is_suspect):
    assert suspects(ruleset(rule, "accept")) == [rule] * is_suspect


@pytest.mark.parametrize(
    ("rules", "other", "found"),
    [
        ("udp dport 51820 accept\ndrop", "", []),
        ("ip saddr @friends udp dport 51820 accept", "", ["policy drop"]),
        ("jump other", "accept", []),
        ("meta mark 0x1 jump other", "accept", ["policy drop"]),
        ("meta mark 0x1 jump other\naccept", "drop", ["drop"]),
        ("jump other", "meta mark 0x1 return\naccept", ["policy drop"]),
        ("jump other\naccept", "fib daddr type local return\ndrop", []),
        ("goto other\naccept", "counter", ["policy drop"]),
        ("meta mark 0x1 goto other\naccept", "accept", []),
        ("jump other", "jump other", ["jump other"]),
    ],
)
def test_a_first_packet_is_safe_only_if_it_is_certainly_accepted(rules, other, found):
    assert suspects(ruleset(rules, other=other)) == found


def test_a_chain_of_an_interface_may_take_a_first_packet():
    text = ruleset("ip saddr @blocked drop", "accept", family="netdev")
    assert suspects(text.replace("hook input", 'hook ingress device "eth0"'))


def test_a_dormant_table_drops_nothing():
    assert dropped(ruleset("").replace("{\n", "{\n\tflags dormant\n\n", 1)) == ""


def test_a_table_sees_only_its_family_and_an_accept_does_not_overrule_another_table():
    text = f"{ruleset('accept')}\n{ruleset('', family='ip6')}"
    assert dropped(text) == "tcp"


@pytest.mark.parametrize(
    ("text", "number"),
    [("filter", 0), ("filter - 10", -10), ("mangle + 5", -145), ("-500", -500), ("20", 20)],
)
def test_the_priority_of_a_chain(text, number):
    tables = parse(ruleset("").replace("input priority filter", f"input priority {text}"))
    assert priorities(tables, "input") == {number}
