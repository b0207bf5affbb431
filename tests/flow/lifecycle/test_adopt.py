"""`keel mesh adopt` prepares the spec of a new node, and reports on a member what needs wg0."""

from ipaddress import IPv4Address
from pathlib import Path

import pytest

import keel
from keel.results.errors import Exit, ProcFailed
from keel.values.types import Endpoint
from tests.cases import cases
from tests.flow.arranged import arranged, given
from tests.flow.cli.dry_runs_kit import disks
from tests.flow.commands import document, typed
from tests.flow.lifecycle.adopt_kit import add_wg0, node_with_wg0, old_key
from tests.flow.world import World

world = given(node_with_wg0)

ADOPT = "mesh adopt wg0"
PACKAGED_SPEC = Path(keel.__file__).parent.parent / "debian/spec.yaml"
LAPTOP = "10.8.0.9/32"


def spec_path(world):
    return world.net.nodes["a"].paths.spec


def settings(world):
    wanted = world.spec("a").network.wireguard
    return wanted.port, [str(endpoint) for endpoint in wanted.endpoints]


def write_endpoints(world, text):
    spec_path(world).write_text(f"network: {{wireguard: {{endpoints: {text}}}}}\n")


# --- before the node is in a mesh


def test_two_lines_of_the_packaged_spec_change_and_a_second_run_has_nothing_to_do(world):
    packaged = PACKAGED_SPEC.read_text()
    spec_path(world).write_text(packaged)
    status, out, err = typed(world, "a", ADOPT)
    assert status == Exit.DONE
    assert out.splitlines()[1:] == [
        "  network.wireguard.port: 51821",
        "  network.wireguard.endpoints: 203.0.113.1:51821, 10.8.0.1:51821",
    ]
    assert "allow UDP port 51821 on wg0" in err[0]
    expected = packaged.replace("port: 51820", "port: 51821").replace(
        "endpoints: []", 'endpoints: ["203.0.113.1:51821", "10.8.0.1:51821"]'
    )
    assert spec_path(world).read_text() == expected

    assert typed(world, "a", ADOPT)[1].startswith("Nothing to do: ")
    assert document(world, "a", ADOPT)[1] == {
        "schema": "keel.adopt/1",
        "interface": "wg0",
        "port": 51821,
        "endpoints": ["203.0.113.1:51821", "10.8.0.1:51821"],
        "changed": [],
    }
    assert spec_path(world).read_text() == expected


def test_a_dry_run_shows_both_settings_and_changes_nothing(world):
    before = disks(world)
    assert typed(world, "a", f"{ADOPT} --dry-run")[1].splitlines()[1:] == [
        "  - set network.wireguard.port to 51821",
        "  - set network.wireguard.endpoints to 203.0.113.1:51821, 10.8.0.1:51821",
    ]
    assert disks(world) == before


def test_a_missing_spec_is_created(world):
    spec_path(world).unlink()
    typed(world, "a", ADOPT)
    assert settings(world) == (51821, ["203.0.113.1:51821", "10.8.0.1:51821"])


@cases(
    "taken, port",
    {"free": ({51000}, 51820), "several taken": ({51820, 51821, 51822, 51824}, 51823)},
)
def test_the_port_is_the_first_free_one_from_the_port_in_the_spec(world, taken, port):
    world.net.nodes["a"].links.ports = taken
    typed(world, "a", ADOPT)
    assert settings(world) == (port, [f"203.0.113.1:{port}", f"10.8.0.1:{port}"])


def test_the_port_of_an_interrupted_create_does_not_count_as_taken(world):
    a = world.net.nodes["a"]
    typed(world, "a", ADOPT)
    a.effects.crash_on = lambda effect: "genesis" in effect
    assert a.dies(lambda: world.create("a"))
    a.new_life()
    a.links.ports.add(a.wireguard.devices["keel0"].port)
    assert typed(world, "a", ADOPT)[1].startswith("Nothing to do: ")


@cases(
    "written, expected",
    {
        "the old port follows": ('["192.0.2.7:51820"]', ["192.0.2.7:51821", "10.8.0.1:51821"]),
        "a forwarded port stays": ('["192.0.2.7:4000"]', ["192.0.2.7:4000", "10.8.0.1:51821"]),
        "wg0 is listed": ('["10.8.0.1:51820"]', ["10.8.0.1:51821"]),
        "both ports are listed": (
            '["192.0.2.7:51820", "192.0.2.7:51821"]',
            ["192.0.2.7:51820", "192.0.2.7:51821", "10.8.0.1:51821"],
        ),
    },
)
def test_the_endpoints_of_the_operator_stay(world, written, expected):
    write_endpoints(world, written)
    typed(world, "a", ADOPT)
    assert settings(world) == (51821, expected)


def test_the_address_on_wg0_fits_into_the_token_of_a_machine_with_many_addresses(world):
    hosts = tuple(Endpoint.parse(f"192.0.2.{host}:1") for host in range(1, 7))
    world.net.nodes["a"].machine.hosts = hosts
    typed(world, "a", ADOPT)
    world.create("a")
    assert str(world.invite("a").endpoints[-1]) == "10.8.0.1:51821"


def test_an_interface_with_only_ipv6_and_a_small_mtu_is_adopted_with_a_note(world):
    add_wg0(world.net.nodes["a"], "fe80::1/64 fd08::1/64", mtu=1280, kind="tun")
    assert "the MTU of wg0 is 1280" in typed(world, "a", ADOPT)[2][0]
    assert settings(world)[1][-1] == "[fd08::1]:51821"


def openvpn(world):
    def show(interface):
        raise ProcFailed(["wg", "show", interface, "dump"], 1, "Protocol not supported")

    add_wg0(world.net.nodes["a"], "10.8.0.1/24", kind="tun")
    world.net.nodes["a"].wireguard.show = show


def last_port_taken(world):
    spec_path(world).write_text("network: {wireguard: {port: 65535}}\n")
    world.net.nodes["a"].links.ports.add(65535)


def changed_wg0(addresses="10.8.0.1/24", **link):
    return lambda world: add_wg0(world.net.nodes["a"], addresses, **link)


def four_endpoints(world):
    write_endpoints(world, [f"192.0.2.{host}:1" for host in range(1, 5)])


@cases(
    "arrange, interface, rule",
    {
        "missing": (changed_wg0(), "wg1", "adopt-no-interface"),
        "down": (changed_wg0(up=False), "wg0", "adopt-no-interface"),
        "keel's own": (changed_wg0(), "keel0", "adopt-own-interface"),
        "bridge": (changed_wg0(kind="bridge"), "wg0", "adopt-not-wireguard"),
        "another TUN device": (openvpn, "wg0", "adopt-not-wireguard"),
        "no address": (changed_wg0("fe80::1/64"), "wg0", "adopt-no-address"),
        "no port": (last_port_taken, "wg0", "adopt-no-port"),
        "full token": (four_endpoints, "wg0", "adopt-endpoints"),
    },
)
def test_a_refusal_leaves_the_spec_unchanged(world, arrange, interface, rule):
    arrange(world)
    before = spec_path(world).read_bytes()
    status, found = document(world, "a", f"mesh adopt {interface}")
    assert (status, found["rule"]) == (Exit.REFUSED, rule)
    assert spec_path(world).read_bytes() == before


def test_a_broken_spec_is_reported_and_left_alone(world):
    spec_path(world).write_text("network: [")
    assert typed(world, "a", ADOPT)[0] == Exit.USAGE
    assert spec_path(world).read_text() == "network: ["


# --- on a member


@arranged
def adopted(scratch, *, inside):
    """a is the hub of b and c. The nodes in `inside` are reachable only at their wg0 address."""
    world = World(scratch)
    add_wg0(world.node("a", mode="cloud"), "10.8.0.1/24", "10.8.0.2/32,fd08::2/128", "10.8.0.3/32")
    add_wg0(world.node("b", mode="cloud"), "10.8.0.2/24", "10.8.0.0/24")
    add_wg0(world.node("c", mode="cloud"), "10.8.0.3/24", "10.8.0.0/24")
    for number, name in enumerate("abc", 1):
        assert typed(world, name, ADOPT)[0] == Exit.DONE
        if name in inside:
            world.net.nodes[name].move(IPv4Address(f"10.8.0.{number}"))
    world.create("a")
    for name in "bc":
        world.admit(name, mode="cloud")
    world.timers()
    world.find_paths(seconds=90)
    return world


def effects(world, name):
    out = typed(world, name, ADOPT)[1]
    return [line.removeprefix("  - ") for line in out.splitlines() if line.startswith("  - ")]


def test_a_hub_whose_mesh_does_not_use_wg0_is_told_how_to_stop_it(tmp_path):
    world = adopted(tmp_path, inside="")
    spec = spec_path(world).read_bytes()
    status, out, err = typed(world, "a", ADOPT)
    assert status == Exit.DONE
    assert [line.split() for line in out.splitlines()[:3]] == [
        ["PEER", "ALLOWED-IPS", "MEMBERS"],
        [old_key("10.8.0.2/32,fd08::2/128")[:8], "10.8.0.2/32,fd08::2/128", "b"],
        [old_key("10.8.0.3/32")[:8], "10.8.0.3/32", "c"],
    ]
    assert out.endswith("the mesh does not use wg0.")
    assert "`systemctl disable --now wg-quick@wg0`" in err[0]
    assert spec_path(world).read_bytes() == spec


def test_a_laptop_a_routed_network_and_an_ssh_session_keep_wg0_in_use(tmp_path):
    world = adopted(tmp_path, inside="")
    a = world.net.nodes["a"]
    peers = ("10.8.0.2/32,192.168.5.0/24", "10.8.0.3/32,192.168.6.0/24", LAPTOP, "")
    add_wg0(a, "10.8.0.1/24", *peers, routes="10.8.0.0/24 192.168.5.0/24")
    a.machine.sessions = (IPv4Address("10.8.0.9"), IPv4Address("192.0.2.1"))
    assert effects(world, "a") == [
        f"the peer {old_key(LAPTOP)[:8]} (10.8.0.9/32), which matches no member",
        f"the peer {old_key('')[:8]} (no addresses), which matches no member",
        "any host in 192.168.5.0/24 that is not a member",
        "the SSH session from 10.8.0.9",
    ]
    assert "disable" not in typed(world, "a", ADOPT)[2][0]


def test_a_spoke_lists_the_members_behind_the_hub_and_the_links_inside_wg0(tmp_path):
    assert document(adopted(tmp_path, inside="abc"), "b", ADOPT)[1] == {
        "schema": "keel.adopt-usage/1",
        "interface": "wg0",
        "in_use": True,
        "peers": [
            {"key": old_key("10.8.0.0/24"), "allowed": ["10.8.0.0/24"], "members": ["a", "c"]}
        ],
        "networks": ["10.8.0.0/24"],
        "links": [["a", "b"], ["a", "c"], ["b", "c"]],
        "unknown": [],
        "sessions": [],
    }


def test_the_hub_sees_a_link_between_two_spokes_inside_wg0(tmp_path):
    assert effects(adopted(tmp_path, inside="c"), "a") == [
        "the link between a and c, until keel finds another path",
        "the link between b and c, until keel finds another path",
    ]


def test_wg0_is_not_called_unused_while_a_member_is_out_of_reach(tmp_path):
    world = adopted(tmp_path, inside="")
    world.off("c")
    world.boot("a")
    world.settle()
    assert effects(world, "a") == ["possibly c, to which this node has no path at the moment"]


@pytest.mark.parametrize("interface", ["wg0", "wg1"])
def test_a_dry_run_on_a_member_makes_the_checks_and_asks_no_member(tmp_path, interface):
    world = adopted(tmp_path, inside="")
    sent = len(world.net.exchanges)
    status, _, _ = typed(world, "a", f"mesh adopt {interface} --dry-run")
    assert status == (Exit.DONE if interface == "wg0" else Exit.REFUSED)
    assert len(world.net.exchanges) == sent
