"""`keel mesh doctor` finds the causes in the network. The scenario `doctor` has the real ones."""

from ipaddress import IPv4Address, ip_interface, ip_network

import pytest

from keel.ports.links import MAIN_TABLE, Link
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.doctor.doctor_kit import codes, detail, diagnosis, first, healthy, rule
from tests.flow.network.paths_kit import mesh_behind_nat, sync_all

world = given(healthy)

FILTER = (
    "table inet filter {{\n\tchain {0} {{\n\t\ttype filter hook {0} priority 0; {1}\n\t}}\n}}\n"
)


def add_vpn(node, *routes, address="10.8.0.2/24"):
    node.links.links["vpn0"] = Link(
        name="vpn0",
        kind="wireguard",
        up=True,
        mtu=1420,
        addresses=(ip_interface(address),),
        routes=tuple(map(ip_network, routes)),
    )
    node.links.tables[52] = "vpn0"


def cut_off(world, name="a"):
    for other in set("abc") - {name}:
        world.net.cut(name, other)


def test_a_rule_that_takes_the_packets_of_the_mesh_comes_first(world):
    node = world.net.nodes["a"]
    add_vpn(node)
    node.links.policy.append(rule("::/0", 52))
    world.net.shut |= {"b", "c"}
    cause, *rest = diagnosis(world)["findings"]
    prefix = world.loaded("a").prefix
    assert cause["code"] == "route-diverted"
    assert cause["evidence"][0].endswith(" to vpn0")
    assert cause["evidence"][1] == "IPv6 routing rule 5270: from all lookup 52"
    command = f"ip -6 rule add to {prefix} lookup main suppress_prefixlength 0 priority 5269"
    assert f"`{command}`" in cause["remedy"]
    assert [one["remedy"][:22] for one in rest] == ["fix the findings above"] * 2


def test_a_rule_for_a_table_without_a_route_is_harmless(world):
    world.net.nodes["a"].links.policy += [rule("::/0", 52), rule("0.0.0.0/0", 52)]
    assert codes(world) == []


def test_a_more_specific_route_is_found(world):
    add_vpn(world.net.nodes["a"], "245.255.0.0/16")
    finding = first(world)
    assert finding["text"] == "this node does not send its packets for 245.0.0.0/8 to keel0"
    assert "`ip -4 route show match 245.255.255.254`" in finding["remedy"]


@pytest.mark.parametrize(("table", "text"), [(52, "another tunnel"), (None, "has no route")])
def test_a_rule_that_takes_the_packets_for_an_endpoint(world, table, text):
    node = world.net.nodes["a"]
    add_vpn(node)
    node.links.policy.append(rule("203.0.113.2/32", table))
    world.net.cut("a", "b")
    finding = first(world)
    assert finding["code"] == "route-to-endpoint"
    assert text in finding["text"]
    assert "`ip -4 rule add to 203.0.113.2/32 lookup main priority 5269`" in finding["remedy"]


def test_a_rule_that_forces_a_relay_comes_before_the_relay(world):
    node = world.net.nodes["a"]
    add_vpn(node)
    node.links.policy.append(rule("203.0.113.2/32", 52))
    world.net.cut("a", "b")
    world.find_paths(seconds=40)
    assert codes(world) == ["route-to-endpoint", "path-relayed"]


def test_a_node_without_a_default_route(world):
    world.net.nodes["a"].links.default = None
    cut_off(world)
    world.net.clock.sleep(60)
    assert codes(world)[:2] == ["route-to-endpoint"] * 2
    found = diagnosis(world)
    assert "`ip -4 route`" in found["findings"][0]["remedy"]
    assert "etcd-no-quorum" in codes(world)
    assert "keel mesh replace" not in str(found)
    unknown = [check["name"] for check in found["checks"] if check["result"] == "unknown"]
    assert unknown == ["firewall", "packet-size", "nat"]


@pytest.mark.parametrize("why", ["another member responds", "this node's endpoint is in it"])
def test_a_tunnel_that_keel_runs_over_is_not_blamed_for_a_dead_member(world, why):
    if why == "another member responds":
        add_vpn(world.net.nodes["a"], "203.0.113.0/24")
    else:
        add_vpn(world.net.nodes["a"], "203.0.113.2/32", address="203.0.113.1/24")
    world.off("b")
    assert first(world)["code"] in ("member-down", "member-suspect")


def test_silence_is_reported_without_a_culprit(world):
    cut_off(world)
    finding, *rest = diagnosis(world)["findings"]
    assert finding["code"] == "udp-silent"
    assert finding["evidence"][0].startswith("b: endpoint 203.0.113.2:51820, last handshake")
    assert not [one for one in rest if one["code"].startswith("member-")]


@pytest.mark.simulated_hours
def test_a_clock_that_no_member_can_confirm_comes_after_the_silence(world):
    cut_off(world)
    world.off("a")
    world.boot("a")
    world.settle()
    found = codes(world)
    assert (found[0], found[-1]) == ("udp-silent", "clock-unconfirmed")


def test_a_member_whose_packets_arrive_is_examined_next(world):
    world.net.shut.add("b")
    finding = first(world)
    assert finding["code"] == "member-suspect"
    assert finding["evidence"][0].endswith("packets arrive")
    assert finding["remedy"].startswith("run `keel mesh doctor` on b.")


def test_lost_full_size_packets(world):
    world.net.narrow("a", "b")
    assert codes(world) == ["path-mtu"]
    assert detail(world, "packet-size") == "packets of 1280 bytes reach c"


def test_a_missing_interface_comes_before_the_silent_members(world):
    world.net.nodes["a"].wireguard.devices.clear()
    cause, silent, *_ = diagnosis(world)["findings"]
    assert cause["code"] == "interface-missing"
    assert silent["evidence"] == ["WireGuard has no peer for b"]
    assert "`keel mesh up`" in silent["remedy"]


@pytest.mark.parametrize(
    ("hook", "commands"),
    [
        ("input", ["udp dport 51820", "iifname keel0 tcp dport '{ 2379, 2380, 4780 }'"]),
        ("output", ["udp sport 51820", "oifname keel0 tcp dport '{ 2379, 2380, 4780 }'"]),
    ],
)
def test_a_firewall_that_drops_everything(world, hook, commands):
    world.net.nodes["a"].machine.firewall += FILTER.format(hook, "policy drop;")
    world.net.nodes["a"].machine.dropped.append({"hook": hook, "is_source_port": False})
    findings = diagnosis(world)["findings"]
    assert [one["code"] for one in findings] == [
        "firewall-udp",
        "firewall-mesh",
        "firewall-loopback",
    ]
    for finding, command in zip(findings, (*commands, f"{hook[0]}ifname lo"), strict=True):
        assert finding["evidence"][-1] == f"nftables chain inet filter {hook}: policy drop"
        assert f"`nft insert rule inet filter {hook} {command} accept`" in finding["remedy"]


@pytest.mark.parametrize(
    ("old", "new", "command"),
    [
        ("chain input", "chain ufw-input", "`ufw allow 51820/udp`"),
        ("inet filter", "inet firewalld", "`firewall-cmd --permanent --add-port=51820/udp &&"),
    ],
)
def test_the_hint_is_for_the_firewall_in_use(world, old, new, command):
    rules = FILTER.format("input", "policy drop;").replace(old, new)
    world.net.nodes["a"].machine.firewall += rules
    assert command in first(world)["remedy"]


def test_a_table_of_iptables_is_changed_only_with_iptables(world):
    rules = FILTER.format("input", "policy drop;").replace("chain input", "chain INPUT")
    for family in ("ip", "ip6"):
        world.net.nodes["a"].machine.firewall += rules.replace("inet", family)
    world.net.nodes["a"].machine.dropped.append({"hook": "input"})
    udp, tcp, loopback = (finding["remedy"] for finding in diagnosis(world)["findings"])
    assert "`iptables -t filter -I INPUT -p udp --dport 51820 -j ACCEPT`" in udp
    ports = "-p tcp -m multiport --dports 2379,2380,4780"
    assert f"`ip6tables -t filter -I INPUT -i keel0 {ports} -j ACCEPT`" in tcp
    assert "`ip6tables -t filter -I INPUT -i lo -j ACCEPT`" in loopback
    assert "nft" not in udp + tcp + loopback


def test_a_rule_against_loopback_traffic_explains_etcd_but_no_silent_member(world):
    node = world.net.nodes["a"]
    rules = 'policy accept;\n\t\tiif "lo" tcp dport 2379 reject with tcp reset'
    node.machine.firewall += FILTER.format("input", rules)
    node.machine.dropped.append({"hook": "input", "interface": "lo"})
    node.units.stop("etcd.service")
    world.net.shut.add("b")
    remedies = {one["code"]: one["remedy"] for one in diagnosis(world)["findings"]}
    assert "iifname lo accept`" in remedies["firewall-loopback"]
    assert remedies["etcd-down"].startswith("fix the findings above first")
    assert remedies["member-suspect"].startswith("run `keel mesh doctor` on b.")


def test_flushed_rules(world):
    world.net.nodes["a"].machine.firewall = ""
    assert codes(world) == ["firewall-unloaded"]
    cut_off(world)
    assert codes(world)[:2] == ["firewall-unloaded", "udp-silent"]


def test_a_member_without_its_interface_needs_a_rule_only_for_its_own_prefix(world):
    node = world.net.nodes["a"]
    prefix = str(world.loaded("a").prefix)
    node.wireguard.devices.clear()
    add_vpn(node)
    node.links.policy.append(rule("::/0", 52))
    assert f"ip -6 rule add to {prefix} " in diagnosis(world)["findings"][1]["remedy"]
    node.links.policy.append(rule(prefix, MAIN_TABLE, priority=5269))
    assert "route-diverted" not in codes(world)


def test_the_firewall_is_not_judged_without_the_port_from_the_spec(fresh):
    node = fresh.node("x")
    node.paths.spec.write_text("network: {wireguard: {port: 4500}}\nmisspelled: 1\n")
    node.machine.firewall = FILTER.format("input", "policy drop;\n\t\tudp dport 4500 accept")
    assert [one["check"] for one in diagnosis(fresh, "x")["findings"]] == ["setup"]


@pytest.mark.parametrize(
    ("table", "earlier", "found"),
    [(52, None, True), (None, None, True), (53, None, False), (52, MAIN_TABLE, False)],
)
def test_rules_before_a_join(fresh, table, earlier, found):
    node = fresh.node("x")
    add_vpn(node)
    node.links.policy = [rule("::/0", table), rule("fd00::/64", 52, priority=2)]
    if earlier:
        node.links.policy.append(rule("::/0", earlier, priority=1))
    assert codes(fresh, "x") == (["route-diverted"] if found else [])


@pytest.mark.parametrize(("nat", "kind"), [("masquerade", "changes-port"), ("random", "varies")])
def test_nat_is_described_and_is_no_finding(tmp_path, nat, kind):
    world = mesh_behind_nat(tmp_path, nat, "ab", "c")
    sync_all(world)
    found = diagnosis(world, "c")
    assert found["nat"]["kind"] == kind
    assert set(found["nat"]["seen"]) == {"a", "b"}
    assert found["findings"] == []
    assert detail(world, "nat", "a") == "none, seen at 203.0.113.1:51820"


def test_a_nat_that_keeps_the_port_and_an_outdated_endpoint(world):
    node = world.net.nodes["a"]
    spec = node.paths.spec
    spec.write_text(spec.read_text().replace("51820", '51820, endpoints: ["203.0.113.1:51820"]'))
    assert typed(world, "a", "spec apply")[0] == 0
    node.machine.hosts = ()
    assert (diagnosis(world)["nat"]["kind"], codes(world)) == ("keeps-port", [])
    node.move(IPv4Address("198.51.100.1"))
    (finding,) = diagnosis(world)["findings"]
    assert finding["code"] == "endpoint-differs"
    assert finding["evidence"][1] == "b sees this node at 198.51.100.1:51820"


@pytest.mark.simulated_hours
def test_a_relay_that_limits_the_fault_tolerance(tmp_path):
    world = mesh_behind_nat(tmp_path, "random", mode="cloud_advanced")
    world.find_paths()
    world.rest(*"abc")
    finding = first(world, "b")
    assert finding["code"] == "path-relayed"
    assert finding["evidence"][0] == "this node reaches c through a"
    assert detail(world, "udp", "b") == "2 of 2 other members respond, c through a relay"
    assert detail(world, "nat", "b") == "this node reaches c through a"
    assert "path-relayed" not in codes(world, "a")


def test_the_evidence_names_the_relay_instead_of_its_address(tmp_path):
    world = mesh_behind_nat(tmp_path, "random")
    world.find_paths()
    world.off("c", seconds=0)
    assert first(world, "b")["evidence"][0].startswith("c: through a, ")
