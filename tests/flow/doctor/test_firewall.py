"""The firewall check counts real packets. The scenario `traffic_relayed` has real firewalls."""

from ipaddress import ip_interface

import pytest

from keel.mesh.membership.records import CALL_BACK
from keel.mesh.reach import relay_addresses
from keel.ports.links import Link
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.doctor.doctor_kit import codes, detail, diagnosis, first, healthy
from tests.flow.held import codes as warning_codes
from tests.flow.network.test_ipv4 import configure

world = given(healthy)


def ruleset(*rules, table="inet filter", hook="input", chain=None):
    lines = (f"type filter hook {hook} priority 0; policy drop;", *rules)
    body = "".join(f"\t\t{line}\n" for line in lines)
    return f"table {table} {{\n\tchain {chain or hook} {{\n{body}\t}}\n}}\n"


OPAQUE = "meta mark 7 accept"
"""With this rule, the rules alone show no drop."""


def add_link(node, name, address):
    addresses = (ip_interface(address),)
    link = Link(name=name, kind="", up=True, mtu=1500, addresses=addresses, routes=())
    node.links.links[name] = link


def result(world, check="firewall"):
    return next(one["result"] for one in diagnosis(world)["checks"] if one["name"] == check)


def test_the_result_is_ok_when_all_packets_have_passed(world):
    world.net.nodes["a"].machine.firewall += ruleset(OPAQUE, "udp dport 51820 accept")
    assert (result(world), codes(world)) == ("ok", [])
    assert "judge" not in typed(world, "a", "mesh doctor")[1]


ONLY_SSH = """\
table ip filter {
\tchain INPUT {
\t\ttype filter hook input priority filter; policy accept;
\t\tct state related,established counter accept
\t\tip protocol icmp counter accept
\t\tiifname "lo" counter accept
\t\tudp sport 123 counter accept
\t\tip protocol tcp ct state new tcp dport 22 counter accept
\t\tcounter reject with icmp type host-prohibited
\t}

\tchain FORWARD {
\t\ttype filter hook forward priority filter; policy accept;
\t\tcounter reject with icmp type host-prohibited
\t}
}
"""
"""The output of nft 1.1 for the rules of iptables-nft on a cloud's image."""
REJECT = "counter reject with icmp type host-prohibited"


@pytest.mark.parametrize("is_member", [False, True], ids=["before a join", "on a member"])
def test_a_rule_for_answers_of_time_servers_does_not_hide_the_reject(world, is_member):
    name = "a" if is_member else "new"
    node = world.net.nodes[name] if is_member else world.node(name)
    node.machine.firewall += ONLY_SSH
    said = " ".join(typed(world, name, "mesh doctor")[1].split())
    assert said.startswith("Found 1 problem.")
    assert f"chain ip filter INPUT: {REJECT}" in said
    assert ": iptables -t filter -I INPUT -p udp --dport 51820 -j ACCEPT" in said


@pytest.mark.parametrize(
    ("condition", "is_closed"),
    [
        ("ip saddr 192.0.2.77", True),
        ("ip saddr {peer}", False),
        ("ip daddr 192.0.2.77", True),
        ("udp sport 51820", False),
        ('iifname "docker0"', True),
        ('iifname "gone0"', True),
        ('iifname "br-*"', True),
        ('iifname "wan*"', False),
        ('iifname "virbr0"', False),
    ],
)
def test_an_accept_counts_only_if_a_peer_can_meet_it(world, condition, is_closed):
    node, peer = world.net.nodes["a"], world.net.nodes["b"].machine.hosts[0].host
    own = {"wan0": node.machine.hosts[0].host, "docker0": "172.17.0.1/16", "virbr0": f"{peer}/31"}
    for name, address in own.items():
        add_link(node, name, address)
    rules = ONLY_SSH.replace("udp sport 123", condition.format(peer=peer))
    node.machine.firewall += rules.replace('"lo"', '{ "lo", "keel0" }')
    assert codes(world) == ["firewall-udp"] * is_closed


def forwarding(rule, table="ip home", chain="prerouting"):
    text = ruleset(rule, table=table, hook="prerouting", chain=chain)
    return text.replace("type filter", "type nat").replace("policy drop", "policy accept")


@pytest.mark.parametrize(
    ("table", "chain", "command"),
    [
        ("ip home", "pre", "nft insert rule ip home pre udp dport 51820 accept"),
        ("ip nat", "PREROUTING", "iptables -t nat -I PREROUTING -p udp --dport 51820 -j ACCEPT"),
    ],
)
def test_the_last_line_names_a_chain_that_forwards_all_udp_ports(world, table, chain, command):
    rule = "meta l4proto udp dnat to 10.8.0.9"
    world.net.nodes["a"].machine.firewall += forwarding(rule, table, chain)
    assert (result(world), codes(world)) == ("unknown", [])
    verdict, *_, last = typed(world, "a", "mesh doctor")[1].splitlines()
    assert verdict.startswith("Found no problem in the checks that keel could judge.")
    assert last.startswith(f"Could not judge 1 check: firewall. The nftables chain {table} {chain}")
    assert f"({rule})" in last
    assert f"`{command}`" in last


def test_the_chain_is_named_on_an_inviter_without_other_members(fresh):
    fresh.node("a").machine.firewall += forwarding("udp dport 1-65535 dnat to 10.8.0.9")
    fresh.create("a")
    assert "chain ip home prerouting" in typed(fresh, "a", "mesh doctor")[1].splitlines()[-1]


def test_a_blocklist_is_named_although_the_relayed_packets_pass(world):
    world.net.cut("a", "c")
    world.find_paths(seconds=40)
    rules = ruleset("ip saddr @bad drop", table="inet blocklist")
    world.net.nodes["a"].machine.firewall += rules.replace("policy drop", "policy accept")
    (check,) = (one for one in diagnosis(world)["checks"] if one["name"] == "firewall")
    assert check["result"] == "unknown"
    assert "inet blocklist input (ip saddr @bad drop)" in check["doubt"]


@pytest.mark.parametrize(("interface", "wanted"), [("wan0", "unknown"), ("lan0", "ok")])
def test_a_rule_for_an_interface_counts_only_if_peers_arrive_there(world, interface, wanted):
    node = world.net.nodes["a"]
    for name, address in (("wan0", node.machine.hosts[0].host), ("lan0", "10.8.0.1")):
        add_link(node, name, address)
    node.machine.firewall += forwarding(f'iifname "{interface}" dnat to 10.8.0.9')
    assert result(world) == wanted


def test_the_last_line_counts_all_unknown_checks(world):
    for name in "bc":
        world.net.cut("a", name)
    last = typed(world, "a", "mesh doctor")[1].splitlines()[-1]
    assert last == "Could not judge 3 checks: firewall, packet-size, nat."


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


def lose_before_the_counters(world, **fields):
    """The packets never reach the hook `input`, as after a drop in the hook `prerouting`."""
    machine = world.net.nodes["a"].machine
    counted = machine.passes

    def passes(flow):
        is_lost = all(getattr(flow, name) == value for name, value in fields.items())
        return not (is_lost and flow.hook == "input") and counted(flow)

    machine.passes = passes


@pytest.mark.parametrize("port", [2379, 2380, 4780])
def test_the_result_is_unknown_without_a_reply_from_one_port_of_one_member(world, port):
    address = world.loaded("c").address
    lose_before_the_counters(world, remote=address, port=port, is_source_port=True)
    assert result(world) == "unknown"
    assert detail(world, "firewall").endswith(f"saw no reply from port {port} of c")


@pytest.mark.parametrize(("is_reply", "word"), [(False, "connection to"), (True, "reply from")])
def test_the_result_is_unknown_without_packets_on_the_loopback(world, is_reply, word):
    lose_before_the_counters(world, interface="lo", is_source_port=is_reply)
    assert result(world) == "unknown"
    assert detail(world, "firewall").endswith(f"saw no {word} port 2379 of ::1")


def test_a_member_without_etcd_need_not_reply_on_the_ports_of_etcd(world):
    world.admit("d", mode="cloud")
    world.timers()
    world.net.nodes["d"].machine.dropped.append({"hook": "input", "port": 2380})
    assert result(world) == "ok"


def test_the_result_is_unknown_with_rules_that_keel_cannot_read(world):
    """The UDP packets that have passed belong to open connections."""
    world.net.nodes["a"].machine.legacy_firewall = True
    assert (result(world), codes(world)) == ("unknown", [])
    assert "iptables-legacy" in detail(world, "firewall")


def track(world, count, limit):
    paths = world.net.nodes["a"].paths
    paths.conntrack_count.parent.mkdir(parents=True)
    paths.conntrack_count.write_text(f"{count}\n")
    paths.conntrack_max.write_text(f"{limit}\n")


@pytest.mark.parametrize(("count", "limit"), [(0, 8192), (7700, 8192), (8192, 0)])
def test_a_table_of_connections_with_room_is_no_finding(world, count, limit):
    track(world, count, limit)
    assert (result(world), codes(world)) == ("ok", [])


@pytest.mark.parametrize("silent", ["", "c", "bc"])
@pytest.mark.parametrize("count", [8100, 8192])
def test_a_full_table_of_connections_comes_first_and_explains_silent_members(world, count, silent):
    track(world, count, 8192)
    for name in silent:
        world.net.cut("a", name)
    cause, *others = diagnosis(world)["findings"]
    assert cause["code"] == "conntrack-full"
    assert "`sysctl net.netfilter.nf_conntrack_max=16384`" in cause["remedy"]
    assert {other["caused_by"] for other in others} == ({"conntrack-full"} if silent else set())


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
    world.net.nodes["a"].machine.legacy_firewall = True
    finding = first(world)
    assert finding["code"] == "firewall-mesh"
    assert str(address) in finding["evidence"][0]
    assert "`iptables-legacy -S;" in finding["remedy"]


@pytest.mark.parametrize(
    ("rules", "has_legacy", "priority"),
    [
        ("", False, 0),
        ("", True, -200),
        (ruleset(OPAQUE, hook="output"), False, -200),
        (ruleset(OPAQUE, hook="output", table="ip filter"), False, 0),
        (ruleset("counter", hook="output").replace("drop", "accept"), False, 0),
    ],
)
def test_a_loss_outside_the_rules_is_not_blamed_on_the_firewall(world, rules, has_legacy, priority):
    """The kernel tracks connections at the priority -200, and drops packets if that fails."""
    machine = world.net.nodes["a"].machine
    machine.firewall += rules
    machine.legacy_firewall, machine.drop_priority = has_legacy, priority
    address = world.loaded("c").address
    machine.dropped.append({"hook": "output", "remote": address})
    assert (result(world), codes(world)) == ("unknown", [])
    assert f"packets to {address}: " in detail(world, "firewall")


def ban(world, table, priority):
    """The operator's own firewall, at the priority 0, admits the packets of c."""
    machine = world.net.nodes["a"].machine
    rules = ruleset("ip6 saddr @banned drop", table=table)
    machine.firewall += ruleset(OPAQUE) + rules.replace(
        "0; policy drop", f"{priority}; policy accept"
    )
    machine.drop_priority = priority
    machine.dropped.append({"hook": "input", "remote": world.loaded("c").address})


@pytest.mark.parametrize(
    ("table", "owner", "place"),
    [
        ("ip6 sshguard", "sshguard", "/etc/sshguard/whitelist"),
        ("inet f2b-table", "fail2ban", "ignoreip"),
    ],
)
def test_a_ban_is_lifted_by_the_program_that_owns_the_table(world, table, owner, place):
    ban(world, table, -10)
    world.net.nodes["a"].paths.nftables_conf.write_text(f"table {table} {{\n}}\n")
    finding = first(world)
    assert finding["evidence"][1:] == [f"nftables chain {table} input: filters these packets"]
    assert finding["remedy"].startswith(f"{owner} has banned {world.loaded('c').address}")
    assert place in finding["remedy"]
    assert "nft" not in finding["remedy"]


def test_chains_of_the_same_priority_both_get_their_remedy(world):
    ban(world, "ip6 sshguard", 0)
    remedy = first(world)["remedy"]
    assert "/etc/sshguard/whitelist" in remedy
    assert "`nft insert rule inet filter input" in remedy
    assert "rule ip6 sshguard" not in remedy


@pytest.mark.parametrize(
    ("text", "file"),
    [
        ("table ip6 bouncer {\n}", "/etc/nftables.conf"),
        ("add table ip6 bouncer", "/etc/nftables.conf"),
        ('include "/etc/nftables.d/*.nft"', "/etc/nftables.d/own.nft"),
        ('include "nftables.conf"\ninclude "nftables.d/own.nft"', "/etc/nftables.d/own.nft"),
        ('include "/etc/nftables.d/*.conf"\ninclude "/etc/nftables.d"', None),
        ("table inet filter {\n}\n# table ip6 bouncer {", None),
        ("table bouncer {\n}\ntable ip6 bouncer2 {\n}\ndelete table ip6 bouncer", None),
    ],
)
def test_a_file_is_advised_only_for_a_table_that_it_defines(world, text, file):
    ban(world, "ip6 bouncer", -10)
    conf = world.net.nodes["a"].paths.nftables_conf
    conf.write_text(text)
    conf.with_name("nftables.d").mkdir()
    (conf.with_name("nftables.d") / "own.nft").write_text("table ip6 bouncer {\n}\n")
    remedy = first(world)["remedy"]
    assert (f"add it to {file}." if file else "does not define the table ip6 bouncer") in remedy
    assert ("add it to" in remedy) == bool(file)


def own_address_through_b(world):
    node = world.loaded("a")
    numbers = relay_addresses.numbers(node.roster)
    return relay_addresses.through(numbers[world.loaded("b").key], numbers[node.key])


def test_a_new_relayed_packet_is_tested_although_a_relayed_member_passes(world):
    world.net.cut("a", "c")
    world.find_paths(seconds=40)
    world.net.nodes["a"].machine.firewall += ruleset(OPAQUE)
    world.net.nodes["a"].machine.dropped.append({"remote": own_address_through_b(world)})
    assert first(world)["code"] == "firewall-udp"


def test_the_packets_of_a_relayed_member_do_not_prove_a_new_relayed_packet(world):
    world.net.cut("a", "c")
    world.find_paths(seconds=40)
    assert result(world) == "ok"
    lose_before_the_counters(world, remote=own_address_through_b(world))
    assert detail(world, "firewall").endswith("saw no relayed packets")


def test_a_port_that_is_open_on_one_interface_only_is_found_before_a_join(fresh):
    rules = ('iifname "eth0" udp dport 51820 accept', "meta l4proto tcp accept")
    node = fresh.node("a")
    add_link(node, "eth0", node.machine.hosts[0].host)
    node.machine.firewall += ruleset(*rules)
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


def test_ipv4_connections_to_etcd_are_unknown_behind_a_filter(world):
    """No member can open such a connection for the doctor."""
    configure(world, "abc")
    assert result(world) == "ok"
    world.net.nodes["a"].machine.firewall += ruleset(OPAQUE, table="ip6 filter")
    assert result(world) == "ok"
    world.net.nodes["a"].machine.firewall += ruleset(OPAQUE, table="ip filter")
    assert (result(world), codes(world)) == ("unknown", [])
    assert "IPv4 connections to port 2379" in detail(world, "firewall")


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
