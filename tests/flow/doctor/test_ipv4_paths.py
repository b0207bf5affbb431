"""The doctor says ok of IPv4, bridges and guests only if it has seen every step work.

The scenario `guest` has real packets.
"""

from ipaddress import IPv4Network, ip_network

import pytest

from keel.values.record_types import replace
from tests.flow.arranged import given
from tests.flow.doctor.doctor_kit import diagnosis
from tests.flow.doctor.test_firewall import OPAQUE, result, ruleset
from tests.flow.network.test_ipv4 import add_link, configure, own, two_of_three, write

world = given(two_of_three)

SHARED = IPv4Network("100.77.0.0/16")
TAILSCALE = """table ip filter {
\tchain INPUT {
\t\ttype filter hook input priority filter; policy accept;
\t\tudp dport 51820 accept
\t\t%s
\t\tcounter jump ts-input
\t}
\tchain ts-input {
\t\tip saddr 100.101.102.103 iifname "lo" counter accept
\t\tip saddr 100.115.92.0/23 iifname != "tailscale0" counter return
\t\tip saddr 100.64.0.0/10 iifname != "tailscale0" counter drop
\t\tiifname "tailscale0" counter accept
\t}
}
"""


def machine(world, name="a"):
    return world.net.nodes[name].machine


def finding(world, code):
    return next((one for one in diagnosis(world)["findings"] if one["code"] == code), None)


def add_guests(world, name="guest0"):
    add_link(world, "a", name, "wireguard", "10.78.0.0/24")
    world.net.nodes["a"].wireguard.unmanaged.add(name)


@pytest.fixture
def guests(world):
    add_guests(world)
    configure(world, "a", bridges="guest0")
    assert result(world, "bridges") == "ok"
    return world


def test_the_firewall_is_ok_only_if_an_ipv4_packet_has_arrived(world):
    machine(world).firewall += TAILSCALE % "counter"
    assert result(world) == "ok"
    machine(world, "b").dropped.append({"remote": own(world, "a")})
    assert result(world) == "unknown"


@pytest.mark.parametrize("earlier", ["counter", "ct state related,established accept"])
def test_tailscales_filter_is_found_although_no_member_replies(world, earlier):
    configure(world, "ab", SHARED)
    machine(world).firewall += TAILSCALE % earlier
    machine(world, "b").dropped.append({"remote": own(world, "a")})
    found = finding(world, "firewall-ipv4")
    assert "100.64.0.0/10" in found["evidence"][0]
    assert "Set another range" in found["remedy"]
    configure(world, "ab")
    assert result(world) == "ok"


@pytest.mark.parametrize(("hook", "match"), [("input", "established"), ("output", "ipv4")])
def test_a_counted_drop_of_ipv4_is_not_blamed_on_the_mesh_itself(world, hook, match):
    machine(world).firewall += ruleset(OPAQUE, hook=hook)
    machine(world).dropped.append({"hook": hook, "remote": own(world, "b")})
    assert match in finding(world, "firewall-ipv4")["remedy"]
    assert finding(world, "firewall-mesh") is None


def test_tailscale_is_not_blamed_for_the_drop_of_another_table(world):
    configure(world, "ab", SHARED)
    machine(world).firewall += ruleset(OPAQUE)
    machine(world).dropped.append({"hook": "input", "remote": own(world, "b")})
    assert "`nft insert rule inet filter input" in finding(world, "firewall-ipv4")["remedy"]


def test_a_firewall_may_close_every_ipv4_port(world):
    rules = ("ct state established accept", "udp dport 51820 accept", "meta nfproto ipv6 accept")
    machine(world).firewall += ruleset(*rules)
    assert result(world) == "ok"


def test_forwarding_that_is_off_is_a_problem(guests):
    machine(guests).forwards = {4}
    assert result(guests, "bridges") == "ok"
    links = guests.host("a").links().links
    links["guest0"] = replace(links["guest0"], routes=(ip_network("fdcc::/64"),))
    assert "accept_ra" in finding(guests, "forwarding-off")["remedy"]
    machine(guests).forwards = {6}
    both = "`sysctl net.ipv4.conf.guest0.forwarding=1 net.ipv4.conf.keel0.forwarding=1`"
    assert both in finding(guests, "forwarding-off")["remedy"]


@pytest.mark.parametrize("network", ["10.77.0.0/16", "null"])
def test_unlisted_guests_are_a_problem_until_both_settings_are_applied(world, network):
    configure(world, "a", network)
    add_guests(world)
    write(world, "a", bridges="guest0")
    assert "add guest0 to network.bridges" in finding(world, "guests-blocked")["remedy"]
    configure(world, "a", "null", bridges="guest0")
    assert "set network.ipv4_range" in finding(world, "guests-blocked")["remedy"]
    configure(world, "a", bridges="guest0")
    assert result(world, "bridges") == "ok"


def test_another_wireguard_interface_is_named_but_is_no_problem(world):
    add_guests(world, "wg0")
    assert result(world, "bridges") == "unknown"


def test_without_the_settings_only_a_blocked_bridge_with_ipv6_is_named(world):
    configure(world, "a", "null")
    add_link(world, "a", "docker0", "bridge", "172.17.0.0/16", veth0="veth")
    assert "docker0" not in str(diagnosis(world))
    links = world.host("a").links().links
    links["docker0"] = replace(links["docker0"], routes=(ip_network("fdcc::/64"),))
    assert "blocks docker0 (not in network.bridges)" in str(diagnosis(world))
    assert result(world, "bridges") == "unknown"


def test_bridges_are_not_ok_behind_a_firewall_that_keel_cannot_test(guests):
    machine(guests).legacy_firewall = True
    assert result(guests, "bridges") == "unknown"
    machine(guests).legacy_firewall = False
    one_port = 'iifname "guest0" oifname "keel0" tcp dport 443 accept'
    machine(guests).firewall += ruleset(one_port, hook="forward")
    assert result(guests, "bridges") == "unknown"


@pytest.mark.parametrize(
    ("chain", "command"),
    [
        (
            "FORWARD",
            "FORWARD -i guest0 -o keel0 -j ACCEPT && iptables -t filter -I FORWARD -i keel0",
        ),
        ("ufw-forward", "`ufw route allow in on guest0 out on keel0`"),
    ],
)
def test_a_firewall_that_forwards_nothing_from_the_guests_is_a_problem(guests, chain, command):
    rules = ('iifname "docker0" accept', 'oifname "guest0" accept', "ct state established accept")
    machine(guests).firewall += ruleset(*rules, table="ip filter", hook="forward", chain=chain)
    assert command in finding(guests, "firewall-forward")["remedy"]
