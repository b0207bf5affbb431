"""keel.mesh.wireguard.firewall: the whole text, and what it refuses to render."""

from ipaddress import IPv6Address, IPv6Network

import pytest

from keel.mesh.wireguard.firewall import relay_rules, relayed_rules, rules_without_relay, ruleset
from keel.results.errors import Internal

PREFIX = IPv6Network("fd01:2345:6789::/64")

GOLDEN = """\
table inet keel
delete table inet keel
table inet keel {
  chain input {
    type filter hook input priority filter - 10; policy accept;
    iifname != { "keel0", "lo" } ip6 saddr fd01:2345:6789::/64 counter drop
    iifname != { "keel0", "lo" } ip6 daddr fd01:2345:6789::/64 counter drop
    iifname "keel0" ip6 saddr fd01:2345:6789:0:ffff::/80 ip6 daddr fd01:2345:6789::a \
tcp dport 4780 accept
    iifname "keel0" ip6 saddr fd01:2345:6789:0:ffff::/80 counter drop
  }
  chain forward {
    type filter hook forward priority filter - 10; policy accept;
    iifname != "keel0" ip6 saddr fd01:2345:6789::/64 counter drop
    oifname != "keel0" ip6 daddr fd01:2345:6789::/64 counter drop
    ip6 saddr fd01:2345:6789:0:ffff::/80 counter drop
    ip6 daddr fd01:2345:6789:0:ffff::/80 counter drop
    ip6 daddr fd01:2345:6789::/64 tcp dport { 2380, 4780 } counter drop
    ip6 daddr fd01:2345:6789::/64 udp dport 4780 counter drop
  }
  chain output {
    type filter hook output priority filter - 10; policy accept;
    oifname != { "keel0", "lo" } ip6 daddr fd01:2345:6789::/64 counter drop
    oifname "keel0" ip6 daddr fd01:2345:6789:0:ffff::/80 tcp sport 4780 accept
    oifname "keel0" ip6 daddr fd01:2345:6789:0:ffff::/80 counter drop
  }
}
"""


def test_the_text_is_exactly_this():
    assert (
        ruleset(interface="keel0", prefix=PREFIX, address=IPv6Address("fd01:2345:6789::a"))
        == GOLDEN
    )


@pytest.mark.parametrize("name", ["", "keel0; flush ruleset", 'a"b', "x" * 16, "-a"])
def test_an_invalid_interface_name_is_not_rendered(name):
    with pytest.raises(Internal):
        ruleset(interface=name, prefix=PREFIX, address=IPv6Address("fd01:2345:6789::a"))


def test_ipv4_in_the_mesh_reaches_only_the_wireguard_port():
    assert relayed_rules(interface="keel0", number=17, port=51999) == (
        """\
table inet keel {
  chain relayed_input {
    type filter hook prerouting priority raw; policy accept;
    iifname "keel0" ip daddr 245.0.0.17 meta l4proto udp udp dport set 51999 accept
    iifname "keel0" meta nfproto ipv4 counter drop
    ip daddr 245.0.0.17 counter drop
  }
}
"""
    )


def test_the_relay_forwards_only_from_member_to_member():
    assert relay_rules(interface="keel0", number=17) == (
        """\
table netdev keel
delete table netdev keel
table netdev keel {
  chain relay {
    type filter hook ingress device "keel0" priority filter; policy accept;
    ip saddr 245.0.0.0/20 ip daddr 245.1.16.0/20 ip saddr set ip saddr | 0.1.16.0 \
ip daddr set ip daddr & 255.0.15.255 counter fwd to "keel0"
  }
  chain fragments {
    type filter hook egress device "keel0" priority filter; policy accept;
    ip frag-off & 0x3fff != 0 counter drop
  }
}
"""
    )


def test_without_the_relay_s_table_a_circling_packet_is_dropped_by_its_size():
    assert "ip daddr 245.0.0.0/8 meta length 1481-1555 counter drop\n" in rules_without_relay()
