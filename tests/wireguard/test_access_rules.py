"""The rules for IPv4 and bridges. The scenario ipv4 sends packets through them."""

from ipaddress import IPv4Network, IPv6Network

import pytest

from keel.mesh.wireguard.access_rules import Access, render
from keel.ports import CHANNEL_PORT

PREFIX, RANGE = IPv6Network("fd01::/64"), IPv4Network("10.77.0.0/16")

WITHOUT_BRIDGES = """\
table inet keel {
  chain access_blocked {
    drop
  }
  chain access_arrivals {
    type filter hook prerouting priority raw; policy accept;
    iifname != { "keel0", "lo" } ip6 saddr fd01::/64 counter drop
    iifname != { "keel0", "lo" } ip6 daddr fd01::/64 meta iifkind "bridge" \
counter goto access_blocked
    iifname != { "keel0", "lo" } ip6 daddr fd01::/64 counter drop
    iifname != { "keel0", "lo" } ip saddr 10.77.0.0/16 counter drop
    iifname != { "keel0", "lo" } ip daddr 10.77.0.0/16 meta iifkind "bridge" \
counter goto access_blocked
    iifname != { "keel0", "lo" } ip daddr 10.77.0.0/16 counter drop
  }
  chain access_forward {
    type filter hook forward priority filter - 10; policy accept;
    iifname "keel0" counter goto access_blocked
    oifname "keel0" counter drop
    ip daddr 10.77.0.0/16 counter drop
  }
  chain access_output {
    type filter hook output priority filter - 10; policy accept;
    oifname != { "keel0", "lo" } ip daddr 10.77.0.0/16 counter goto access_blocked
    ip daddr 10.77.0.0/16 udp sport 51820 counter drop
  }
}
insert rule inet keel relayed_input iifname "keel0" ip saddr 10.77.0.0/16 ip daddr 10.77.0.5 accept
"""


def rules(network=None, address=None, bridges=(), *, proxy=True):
    node = {"interface": "keel0", "port": 51820, "prefix": PREFIX, "address": PREFIX[1]}
    return render(
        Access(
            **node, ipv4_range=network, ipv4_address=address, bridges=bridges, has_etcd_proxy=proxy
        )
    )


def test_a_node_without_the_settings_admits_no_bridge_and_forwards_nothing():
    assert set(rules().splitlines()) >= {
        '    iifname != { "keel0", "lo" } ip6 daddr fd01::/64 counter drop',
        '    iifname "keel0" counter goto access_blocked',
        '    oifname "keel0" counter drop',
    }
    assert " ct " not in rules()


def test_a_range_alone_forwards_nothing_and_tracks_no_connection():
    assert rules(RANGE, RANGE[5]) == WITHOUT_BRIDGES


def test_during_a_collision_the_range_is_guarded_but_not_accepted():
    assert rules(RANGE) == WITHOUT_BRIDGES.partition("insert")[0]


def test_a_bridge_may_not_send_from_a_mesh_address():
    forged = [line for line in WITHOUT_BRIDGES.splitlines() if "saddr" in line]
    assert set(forged) < set(rules(RANGE, RANGE[5], ("docker0",)).splitlines())


def test_a_bridge_without_a_range_gets_only_ipv6():
    text = rules(bridges=("docker0",))
    assert "snat ip6 to fd01::1" in text
    assert " ip " not in text


def test_a_bridge_is_redirected_only_on_a_node_with_the_proxy():
    rule = 'iifname "docker0" ip6 daddr fd01::1 tcp dport 2379 dnat ip6 to [fd01::1]:4782'
    assert rule in rules(bridges=("docker0",))
    assert "4782" not in rules(bridges=("docker0",), proxy=False)


def test_an_invalid_name_is_not_rendered():
    with pytest.raises(ValueError, match="exact name"):
        rules(bridges=('a"b',))


def test_a_bridge_reaches_neither_the_peer_port_nor_the_channel():
    services = f"ip6 daddr fd01::/64 tcp dport {{ 2380, {CHANNEL_PORT} }}"
    assert f'iifname "wg0" {services} counter goto access_blocked\n' in rules(bridges=("wg0",))


def test_other_members_do_not_reach_the_proxys_port_for_bridges():
    rule = 'iifname "keel0" ip6 daddr fd01::1 tcp dport 4782 counter goto access_blocked\n'
    assert rule in rules(bridges=("docker0",))
