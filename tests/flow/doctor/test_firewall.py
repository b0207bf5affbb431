"""The firewall check counts real packets. The scenario `traffic_relayed` has real firewalls."""

import pytest

from keel.mesh.membership.records import CALL_BACK
from keel.mesh.reach import relay_addresses
from tests.flow.arranged import given
from tests.flow.doctor.doctor_kit import codes, diagnosis, first, healthy
from tests.flow.held import codes as warning_codes

world = given(healthy)


def ruleset(*rules, table="inet filter", hook="input", chain=None):
    lines = (f"type filter hook {hook} priority 0; policy drop;", *rules)
    body = "".join(f"\t\t{line}\n" for line in lines)
    return f"table {table} {{\n\tchain {chain or hook} {{\n{body}\t}}\n}}\n"


OPAQUE = "meta mark 7 accept"
"""With this rule, the rules alone show no drop."""


def result(world, check="firewall"):
    return next(one["result"] for one in diagnosis(world)["checks"] if one["name"] == check)


def test_the_result_is_ok_when_all_packets_have_passed(world):
    world.net.nodes["a"].machine.firewall += ruleset(OPAQUE)
    assert (result(world), codes(world)) == ("ok", [])


def test_a_connection_that_has_passed_overrules_the_rules(world):
    world.net.nodes["a"].machine.firewall += ruleset("udp dport 51820 accept")
    assert (result(world), codes(world)) == ("ok", [])


def test_the_result_is_unknown_before_a_join(fresh):
    fresh.node("a")
    assert result(fresh) == "unknown"


def test_the_result_is_unknown_while_a_member_sends_nothing(world):
    world.off("c")
    assert result(world) == "unknown"


@pytest.mark.parametrize("silent", ["bc", "c"])
def test_the_result_is_unknown_while_a_member_does_not_call_back(world, silent):
    """The firewall may accept the connections of some members only."""
    for name in silent:
        world.net.unanswered.add((name, CALL_BACK))
    assert result(world) == "unknown"


@pytest.mark.parametrize(
    ("dropped", "code", "match"),
    [
        (
            {"protocol": "udp", "interface": "keel0"},
            "firewall-udp",
            "iifname keel0 udp dport 51820",
        ),
        ({"protocol": "udp", "interface": None}, "firewall-udp", "udp dport 51820"),
        (
            {"port": 2380, "is_source_port": False},
            "firewall-mesh",
            "iifname keel0 tcp dport '{ 2380 }'",
        ),
        (
            {"interface": "keel0", "is_source_port": True},
            "firewall-mesh",
            "iifname keel0 ct state established,related",
        ),
        ({"interface": "lo", "is_source_port": True}, "firewall-loopback", "iifname lo"),
    ],
)
def test_a_drop_that_the_rules_do_not_show_is_counted(world, dropped, code, match):
    machine = world.net.nodes["a"].machine
    machine.firewall += ruleset(OPAQUE) + ruleset(OPAQUE, table="inet other", hook="output")
    machine.dropped.append({"hook": "input", **dropped})
    (finding,) = diagnosis(world)["findings"]
    assert finding["code"] == code
    assert finding["evidence"][0].endswith("0 passed")
    assert f"`nft insert rule inet filter input {match} accept`" in finding["remedy"]


def test_a_drop_of_one_member_is_found_although_the_others_pass(world):
    address = world.loaded("c").address
    world.net.nodes["a"].machine.dropped.append({"hook": "input", "remote": address})
    finding = first(world)
    assert finding["code"] == "firewall-mesh"
    assert str(address) in finding["evidence"][0]
    assert "`iptables-legacy -S`" in finding["remedy"]


def test_a_new_relayed_packet_is_tested_although_a_relayed_member_passes(world):
    world.net.cut("a", "c")
    world.find_paths(seconds=40)
    node = world.loaded("a")
    numbers = relay_addresses.numbers(node.roster)
    own = relay_addresses.through(numbers[world.loaded("b").key], numbers[node.key])
    world.net.nodes["a"].machine.dropped.append({"remote": own})
    assert first(world)["code"] == "firewall-udp"


def test_a_port_that_is_open_on_one_interface_only_is_found_before_a_join(fresh):
    rules = ('iifname "eth0" udp dport 51820 accept', "meta l4proto tcp accept")
    fresh.node("a").machine.firewall += ruleset(*rules)
    (finding,) = diagnosis(fresh)["findings"]
    assert "iifname keel0 udp dport 51820 accept`" in finding["remedy"]


@pytest.mark.parametrize(("value", "is_named"), [("no", True), ('"yes"', False)])
def test_the_setting_that_makes_ufw_drop_ipv6_is_named_once(world, value, is_named):
    node = world.net.nodes["a"]
    node.paths.ufw_settings.parent.mkdir(exist_ok=True)
    node.paths.ufw_settings.write_text(f"# IPV6=yes\nIPV6={value}\n")
    node.machine.firewall += ruleset(OPAQUE, table="ip filter", chain="ufw-input")
    for hook in ("input", "output"):
        rule = f'{hook[0]}ifname "lo" accept'
        node.machine.firewall += ruleset(rule, table="ip6 filter", hook=hook, chain=hook.upper())
    node.machine.dropped.append({"protocol": "tcp", "interface": "keel0"})
    remedies = [finding["remedy"] for finding in diagnosis(world)["findings"]]
    assert ["IPV6=yes" in remedy for remedy in remedies] == ([True] if is_named else [False] * 2)


def test_the_status_notices_a_missing_table(world):
    node = world.net.nodes["a"]
    node.machine.firewall = "table inet keel {\n}\n"
    assert "firewall-unloaded" in warning_codes(world, "a")
    node.paths.cannot_relay.touch()
    assert "firewall-unloaded" not in warning_codes(world, "a")
    node.machine.firewall = ""
    assert "firewall-unloaded" in warning_codes(world, "a")


def test_the_routes_are_unknown_while_a_member_is_heard_and_does_not_respond(world):
    assert result(world, "routes") == "ok"
    world.net.shut.add("b")
    assert result(world, "routes") == "unknown"


def test_silent_members_are_blamed_on_the_firewall_and_not_on_an_earlier_problem(world):
    node = world.net.nodes["a"]
    node.paths.spec.write_text("unknown: 1\n")
    node.machine.firewall += ruleset("meta l4proto tcp accept")
    world.net.cut("a", "b")
    world.net.cut("a", "c")
    findings = diagnosis(world)["findings"]
    assert [finding["code"] for finding in findings[:2]] == ["spec-invalid", "firewall-udp"]
    assert {finding["caused_by"] for finding in findings} == {None, "firewall-udp"}
