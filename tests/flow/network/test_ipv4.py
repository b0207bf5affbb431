"""network.ipv4_range and network.bridges on whole nodes. The scenario ipv4 has real packets."""

import itertools
import re
from ipaddress import IPv4Network

import pytest

from keel.cli.status import collect_status
from keel.mesh.doctor.findings import SEE_BELOW
from keel.mesh.membership.ipv4_addresses import address_of
from keel.mesh.node.hosts_file import GRACE_SECONDS
from keel.places.unit_names import ETCD_PROXY_SOCKET
from keel.ports import Completed
from keel.ports.links import Link
from keel.results.errors import Exit, Refused
from keel.results.outcome import Incomplete
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.doctor import doctor_kit
from tests.flow.held import codes, says
from tests.flow.lifecycle.adopt_kit import add_wg0
from tests.flow.monitoring.agreement_kit import page_text
from tests.flow.network.pending_change_kit import edit, over_ssh
from tests.flow.node.hosts_kit import hosts, two_with_hosts
from tests.flow.replace import relay_kit
from tests.flow.threats.threats_kit import admit_key, deliver, run

RANGE, OTHER = IPv4Network("10.77.0.0/16"), IPv4Network("10.78.0.0/16")


def write(world, name, network=RANGE, bridges=""):
    spec = world.net.nodes[name].paths.spec
    spec.write_text(re.sub(r"  (ipv4_range|bridges):.*\n", "", spec.read_text()))
    edit(world, name, "network:\n", f"network:\n  ipv4_range: {network}\n  bridges: [{bridges}]\n")


def configure(world, names, network=RANGE, bridges=""):
    for name in names:
        write(world, name, network, bridges)
        run(world, name, "spec apply")


@arranged
def two_of_three(scratch):
    """a and b use IPv4, and c does not."""
    world = two_with_hosts(scratch)
    world.admit("c")
    world.timers()
    configure(world, "ab")
    return world


world = given(two_of_three)


def device(world, name):
    return world.net.nodes[name].wireguard.devices["keel0"]


def own(world, name):
    ipv4 = device(world, name).ipv4
    return ipv4 and ipv4.ip


def allowed(world, on, name):
    """Return the addresses outside the relay network from which the peer may send."""
    networks = device(world, on).peers[device(world, name).key].wanted.ipv4_networks
    return [address for each in networks if not each.is_reserved for address in each]


def rules(world, name):
    calls = world.net.nodes[name].proc.calls
    return [call.stdin for call in calls if b"table inet keel {" in call.stdin][-1].decode()


def add_link(world, on, name, kind, route, **ports):
    routes = (IPv4Network(route),)
    link = Link(name=name, kind=kind, up=True, mtu=1500, addresses=(), routes=routes, ports=ports)
    world.host(on).links().links[name] = link


def refusal(world, name, line="spec apply"):
    status, answer = document(world, name, line)
    assert status == Exit.REFUSED
    return answer["rule"]


def colliding_name(world, name):
    mesh, address = world.loaded(name).mesh, own(world, name)
    candidates = (f"n{number}" for number in itertools.count())
    return next(each for each in candidates if address_of(mesh, RANGE, each) == address)


def test_only_members_with_the_range_use_ipv4_with_each_other(world):
    for on, name in ("ab", "ba"):
        assert own(world, name) in RANGE
        assert allowed(world, on, name) == [own(world, name)]
        assert f"\n{own(world, name)} {name}.keel {name}\n" in hosts(world, on).read_text()
        assert f"\n{own(world, name)} {name}.ipv4.keel\n" in hosts(world, on).read_text()
    assert allowed(world, "a", "c") == allowed(world, "c", "a") == []
    assert own(world, "c") is None
    assert "10.77." not in hosts(world, "c").read_text() + rules(world, "c")
    assert [codes(world, name) for name in "abc"] == [[], [], []]
    assert typed(world, "a", "diff")[0] == Exit.DONE


def test_the_status_shows_the_addresses(world):
    _, status = document(world, "a", "mesh status")
    shown = [row["ipv4_address"] for row in (status["self"], *status["members"])]
    assert shown == [str(own(world, "a")), str(own(world, "b")), None]
    assert status["mesh"]["ipv4_range"] == str(RANGE)
    assert re.search(rf"\nb +{own(world, 'b')}\nc +-", typed(world, "a", "mesh status --long")[1])


def test_the_page_shows_the_addresses(world):
    found = collect_status(world.host("a"))
    text = page_text(world, "a", found)
    assert (
        f"ipv4 addresses a {found.node.ipv4_address} b {found.members[0].ipv4_address} c none"
        in text
    )


def test_an_edit_takes_effect_only_when_it_is_applied(world):
    write(world, "c", bridges="docker0")
    assert "set network.bridges to docker0" in typed(world, "c", "spec apply --dry-run")[1]
    world.boot("c")
    world.timers()
    assert (own(world, "c"), allowed(world, "a", "c")) == (None, [])
    assert "docker0" not in rules(world, "c")
    run(world, "c", "spec apply")
    assert f'"docker0" oifname "keel0" snat ip to {own(world, "c")}' in rules(world, "c")


def test_turning_it_off_leaves_nothing_behind(world):
    def footprint():
        files = [hosts(world, name).read_text() for name in "ac"]
        settings = world.net.nodes["c"].paths.settings.read_text()
        return own(world, "c"), allowed(world, "a", "c"), rules(world, "c"), files, settings

    before = footprint()
    configure(world, "c", bridges="docker0")
    assert all(new != old for new, old in zip(footprint(), before, strict=True))
    configure(world, "c", "null")
    assert footprint() == before


def test_the_address_outlasts_a_new_key_a_broken_spec_and_a_reboot(world):
    address = own(world, "b")
    run(world, "b", "mesh rotate-key")
    edit(world, "b", "/16", "/61")
    world.off("b")
    world.boot("b")
    world.timers()
    assert allowed(world, "a", "b") == [own(world, "b")] == [address]


@pytest.mark.parametrize(("dead", "may_have_guests"), [("b", True), ("c", False)])
def test_a_replacement_mentions_the_guests_of_a_member_with_ipv4(world, dead, may_have_guests):
    world.off(dead)
    world.timers("a", seconds=60, rounds=2)
    cautions = document(world, "a", f"mesh replace {dead} --dry-run")[1]["cautions"]
    assert any("docs/guests.md" in caution for caution in cautions) == may_have_guests


@pytest.mark.simulated_hours
def test_the_successor_of_a_relay_gets_its_address_when_the_dead_member_is_removed(tmp_path):
    world = relay_kit.reconnected(tmp_path)
    configure(world, "bx")
    assert own(world, "x") is None
    assert "ipv4-twice" not in codes(world, "b")
    status, _, notes = typed(world, "b", relay_kit.replace_line(world))
    assert status == Exit.DONE
    assert "  1. Run `keel spec copy b` on the new a." in notes
    world.settle()
    address = address_of(world.loaded("b").mesh, RANGE, "a")
    assert allowed(world, "b", "x") == [own(world, "x")] == [address]


@pytest.mark.parametrize("route", ["10.77.3.0/24", "10.77.0.0/16", "10.0.0.0/8"])
def test_a_range_that_overlaps_a_route_is_refused(world, route):
    add_link(world, "c", "eth1", "", route)
    write(world, "c")
    assert refusal(world, "c", "spec check") == refusal(world, "c") == "ipv4-overlap"
    world.sync("c")
    assert own(world, "c") is None


def test_the_default_route_of_a_vpn_is_no_overlap(world):
    add_link(world, "c", "tun0", "tun", "0.0.0.0/1")
    configure(world, "c")
    assert own(world, "c") in RANGE


def test_a_range_with_the_endpoint_of_a_member_is_refused(world):
    edit(world, "b", "port: 51820", "port: 51820, endpoints: ['10.78.0.9:51820']")
    run(world, "b", "spec apply")
    write(world, "c", OTHER)
    assert refusal(world, "c") == "ipv4-overlap"


def test_a_join_is_refused_if_the_range_has_the_endpoint_of_the_inviter(world):
    edit(world, "b", "port: 51820", "port: 51820, endpoints: ['10.78.0.9:51820']")
    run(world, "b", "spec apply")
    node = world.node("d", mode="cloud")
    write(world, "d", OTHER)
    with pytest.raises(Refused, match=r"overlaps the endpoint 10\.78\.0\.9:51820 of the inviter"):
        world.join("d", world.invite("b"))
    assert not node.paths.mesh.exists()


def test_a_new_node_checks_its_range_first_and_has_its_address_after_the_join(world):
    node = world.node("d", mode="cloud")
    write(world, "d")
    add_link(world, "d", "eth1", "", "10.77.3.0/24")
    token = world.invite("a")
    assert refusal(world, "d", "mesh create") == "ipv4-overlap"
    with pytest.raises(Refused, match="overlaps"):
        world.join("d", token)
    assert not node.paths.mesh.exists()
    node.host.links().links.clear()
    world.join("d", token)
    world.settle()
    assert allowed(world, "a", "d") == [own(world, "d")]


def test_doctor_finds_a_later_route_that_hides_a_member(world):
    assert "route-diverted" not in doctor_kit.codes(world)
    add_link(world, "a", "br-1", "bridge", own(world, "b"))
    assert "route-diverted" in doctor_kit.codes(world)


def test_a_later_network_inside_the_range_is_reported(world):
    add_link(world, "a", "vpn0", "tun", "10.0.0.0/8")
    world.host("a").links().blackholes.append(RANGE)
    assert codes(world, "a") == []
    add_link(world, "a", "br-1", "bridge", "10.77.255.0/24")
    assert codes(world, "a") == ["ipv4-overlap"]
    finding = doctor_kit.first(world)
    assert "10.77.255.0/24 on br-1" in finding["text"]
    assert "access_arrivals" in finding["evidence"][0]
    assert doctor_kit.detail(world, "routes") == SEE_BELOW


@pytest.mark.simulated_hours
@pytest.mark.parametrize("name", ["b.keel b", "b.ipv4.keel"])
def test_an_edited_line_with_the_address_of_an_earlier_range_is_reported(world, name):
    file = world.host("a").paths.hosts
    file.write_text("192.168.1.9 c.ipv4.keel\n")
    world.timers("a")
    line = f"{own(world, 'b')} {name}"
    assert f"{line}\n" in file.read_text()
    file.write_text(file.read_text().replace(f"{line}\n", f"{line} shop\n"))
    world.timers(seconds=GRACE_SECONDS, rounds=2)
    assert codes(world, "a") == []
    configure(world, "ab", OTHER)
    world.timers(seconds=GRACE_SECONDS, rounds=2)
    assert codes(world, "a") == ["hosts-outdated"]
    file.write_text(file.read_text().replace(f"{line} shop\n", ""))
    run(world, "a", "mesh sync")
    assert codes(world, "a") == []


def bridges_check(world):
    checks = doctor_kit.diagnosis(world)["checks"]
    return next(
        ((one["result"], one["detail"]) for one in checks if one["name"] == "bridges"), None
    )


def test_a_renamed_bridge_is_reported_until_the_new_name_is_applied(world):
    add_link(world, "a", "br-1", "bridge", "172.18.0.0/16", veth0="veth")
    configure(world, "a", bridges="br-1")
    assert bridges_check(world) == ("ok", "keel's rules admit br-1")
    del world.host("a").links().links["br-1"]
    assert codes(world, "a") == []
    assert bridges_check(world) == ("unknown", "this machine has no br-1")
    add_link(world, "a", "br-2", "bridge", "172.18.0.0/16", veth0="veth")
    assert doctor_kit.first(world)["evidence"] == [
        "nftables chain inet keel access_arrivals blocks br-2"
    ]
    write(world, "a", bridges="br-2")
    assert codes(world, "a") == ["bridge-missing"]
    run(world, "a", "spec apply")
    assert codes(world, "a") == []


def test_an_idle_bridge_and_the_lan_are_not_taken_for_a_missing_bridge(world):
    add_link(world, "a", "docker0", "bridge", "172.17.0.0/16")
    add_link(world, "a", "br0", "bridge", "192.168.1.0/24", veth0="veth", eth0="")
    configure(world, "a", bridges="podman0")
    assert codes(world, "a") == []


def test_an_unlisted_bridge_causes_no_warning_but_the_doctor_names_the_rule(world):
    assert bridges_check(world) is None
    configure(world, "a", bridges="guest0")
    add_link(world, "a", "guest0", "wireguard", "10.78.0.0/24")
    add_link(world, "a", "br-1", "bridge", "172.18.0.0/16", veth0="veth")
    assert codes(world, "a") == []
    result, detail = bridges_check(world)
    assert result == "unknown"
    assert "access_arrivals blocks br-1" in detail


def test_a_kernel_that_cannot_reject_packets_still_gets_the_other_rules(world):
    proc = world.net.nodes["a"].proc
    proc.answers["nft",] = lambda call: Completed(
        returncode=int(b"reject" in call.stdin), stdout=b"", stderr=b"Not supported"
    )
    configure(world, "a", bridges="docker0")
    assert any(b"reject" in call.stdin for call in proc.calls)
    assert '"docker0"' in rules(world, "a")
    assert world.net.nodes["a"].is_relay


@pytest.mark.parametrize(
    ("kind", "route"), [("", "192.168.1.0/24"), ("tun", "10.8.0.0/24"), ("bridge", "0.0.0.0/0")]
)
def test_the_lan_is_refused_as_a_bridge(world, kind, route):
    add_link(world, "a", "lan0", kind, route)
    if kind == "tun":
        world.net.nodes["a"].wireguard.other_tunnels.add("lan0")
    write(world, "a", bridges="lan0")
    assert refusal(world, "a") == "bridge-lan"


@pytest.mark.parametrize("kind", ["wireguard", "tun"])
def test_a_wireguard_interface_counts_as_a_bridge_unless_it_has_a_default_route(world, kind):
    write(world, "a", bridges="wg0")
    for routes in ("0.0.0.0/0", "0.0.0.0/1 128.0.0.0/1", "10.8.0.0/24 ::/0"):
        add_wg0(world.net.nodes["a"], "10.8.0.1/24", routes=routes, kind=kind)
        assert refusal(world, "a") == "bridge-lan"
    add_wg0(world.net.nodes["a"], "10.8.0.1/24", kind=kind)
    run(world, "a", "spec apply")
    assert '"wg0"' in rules(world, "a")


def test_doctor_finds_a_listed_interface_that_has_appeared_with_the_default_route(world):
    configure(world, "a", bridges="wg0")
    add_wg0(world.net.nodes["a"], "10.8.0.1/24", routes="0.0.0.0/0")
    finding = doctor_kit.first(world)
    assert finding["code"] == "bridge-lan"
    assert "default route" in finding["evidence"][0]
    configure(world, "a")
    assert "bridge-lan" not in doctor_kit.codes(world)
    assert '"wg0"' not in rules(world, "a")


@pytest.mark.parametrize("kind", ["", "bond", "vlan", "vxlan"])
def test_a_bridge_is_refused_while_a_port_leads_to_other_machines(world, kind):
    add_link(world, "a", "br1", "bridge", "192.168.1.0/24", veth0="veth", lan0=kind)
    write(world, "a", bridges="br1")
    assert refusal(world, "a") == "bridge-lan"
    add_link(world, "a", "br1", "bridge", "192.168.1.0/24", veth0="veth", tap0="tun")
    run(world, "a", "spec apply")
    assert '"br1"' in rules(world, "a")


def test_bridges_are_undone_on_a_kernel_without_nat(world):
    world.net.nodes["a"].proc.answers["nft",] = lambda call: Completed(
        returncode=int(b"type nat" in call.stdin), stdout=b"", stderr=b"Not supported"
    )
    write(world, "a", bridges="docker0")
    assert typed(world, "a", "spec apply")[0] != Exit.DONE
    world.sync("a")
    assert "docker0" not in rules(world, "a")


def test_only_the_operator_confirms_a_change_under_an_ssh_session_over_ipv4(world):
    address = own(world, "a")
    over_ssh(world, "a", own(world, "b"))
    write(world, "a", "null")
    assert typed(world, "a", "spec apply")[0] == Exit.INCOMPLETE
    assert world.undo("a").changed == ("the change of network.ipv4_range undone",)
    assert own(world, "a") == address
    assert isinstance(world.remove("a", "b"), Incomplete)


def test_a_differing_range_is_reported_on_both_sides_and_not_routed(world):
    configure(world, "c", OTHER)
    assert set(codes(world, "a")) == set(codes(world, "c")) == {"ipv4-range-differs"}
    assert allowed(world, "a", "c") == allowed(world, "c", "a") == []
    configure(world, "c")
    assert codes(world, "a") == codes(world, "c") == []


@pytest.mark.simulated_hours
def test_a_colliding_name_cannot_join_and_an_earlier_collision_ends_with_another_range(world):
    world.node("d", mode="cloud")
    edit(world, "d", "name: d", f"name: {colliding_name(world, 'b')}")
    token = world.invite("c")
    with pytest.raises(Refused, match="and b give the same IPv4 address"):
        world.join("d", token)
    configure(world, "ab", "null")
    world.join("d", token)
    world.timers()
    configure(world, "abd")
    assert own(world, "b") is own(world, "d") is None
    assert allowed(world, "a", "b") == allowed(world, "a", "d") == []
    assert codes(world, "a") == codes(world, "b") == ["ipv4-twice"]
    configure(world, "abd", OTHER)
    assert allowed(world, "b", "d") == [own(world, "d")]
    assert codes(world, "a") == []


def test_a_member_cannot_announce_the_address_of_another(world):
    address = own(world, "b")
    for value in (address, f"{address}/16", f"{address}/32", "0.0.0.0/0", "245.0.0.0/16", ""):
        counter = world.member("a", "c").self_record.counter + 1
        deliver(world, "c", "a", [says(world, "c", versions=(f"ipv4={value}",), counter=counter)])
        assert world.member("a", "c").self_record.counter == counter
        assert (allowed(world, "a", "b"), allowed(world, "a", "c")) == ([address], [])


def test_the_address_of_two_members_of_one_name_belongs_to_neither(world):
    taken = IPv4Network(own(world, "b"))
    deliver(world, "c", "a", [admit_key(world, "c", "b")])
    assert all(taken not in peer.wanted.ipv4_networks for peer in device(world, "a").peers.values())


def test_the_socket_for_etcd_follows_the_address_and_ends_with_a_leave(world):
    node = world.net.nodes["b"]
    socket = node.units.unit(ETCD_PROXY_SOCKET)
    assert not socket.active
    world.make_capable("b")
    world.sync("b")
    world.sync("b")
    assert (socket.active, socket.starts) == (True, 1)
    configure(world, "b", OTHER)
    assert (socket.active, socket.starts) == (True, 2)
    assert f"={own(world, 'b')}:2379\n" in node.paths.etcd_proxy_drop_in.read_text()
    world.leave("b")
    assert not socket.active
    assert not node.paths.etcd_proxy_drop_in.exists()


def test_the_socket_for_etcd_has_one_port_for_each_setting(world):
    node = world.net.nodes["b"]
    world.make_capable("b")
    world.sync("b")
    for network, bridges, ports in (
        (RANGE, "", ["2379"]),
        (RANGE, "docker0", ["2379", "4782"]),
        ("null", "docker0", ["4782"]),
    ):
        configure(world, "b", network, bridges)
        assert re.findall(r":(\d+)\n", node.paths.etcd_proxy_drop_in.read_text()) == ports
        assert node.units.unit(ETCD_PROXY_SOCKET).active
    configure(world, "b", "null")
    assert not node.units.unit(ETCD_PROXY_SOCKET).active


@pytest.mark.parametrize(("network", "bridges"), [(RANGE, ""), ("null", "docker0")])
def test_a_socket_that_cannot_listen_is_reported_and_retried(world, network, bridges):
    configure(world, "b", network, bridges)
    units = world.net.nodes["b"].units
    units.on_start[ETCD_PROXY_SOCKET] = lambda: False
    world.make_capable("b")
    world.sync("b")
    assert "unit-idle" in codes(world, "b")
    assert doctor_kit.detail(world, "units", "b") == SEE_BELOW
    del units.on_start[ETCD_PROXY_SOCKET]
    world.sync("b")
    assert "unit-idle" not in codes(world, "b")


def test_a_stopped_socket_is_reported_and_started_again(world):
    world.make_capable("b")
    world.sync("b")
    world.net.nodes["b"].units.stop(ETCD_PROXY_SOCKET)
    assert "unit-idle" in codes(world, "b")
    world.sync("b")
    assert "unit-idle" not in codes(world, "b")
