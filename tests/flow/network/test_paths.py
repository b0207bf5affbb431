"""Members find a path to each other: through NAT, through a relay, and back to the direct path."""

from ipaddress import IPv4Address

import pytest

from keel.mesh.node import store
from keel.mesh.reach import address_book, relay_addresses
from keel.mesh.reach.path_policy import CHECK_SECONDS
from keel.ports import Completed, WgBackend
from keel.values.types import Endpoint
from tests.flow.arranged import given
from tests.flow.network.paths_kit import connected, mesh_behind_nat, path, paths, sync_all
from tests.flow.network.peers_kit import NOWHERE, device, hears, peer


def all_public(scratch):
    world = mesh_behind_nat(scratch, None, "abc", "")
    sync_all(world)
    world.find_paths(seconds=CHECK_SECONDS)
    return world


def relayed_pair(scratch, public="a"):
    """b and c are behind routers that no probe passes."""
    world = mesh_behind_nat(scratch, "random", public)
    sync_all(world)
    world.find_paths(seconds=20)
    return world


public = given(all_public)
relayed = given(relayed_pair)


def endpoint_changes(world, name):
    return [done for done in world.net.nodes[name].effects.done if done.startswith("wg endpoint")]


@pytest.mark.parametrize("nat", ["open", "masquerade", "random"])
def test_a_new_pair_behind_nat_is_relayed_at_the_second_check(tmp_path, nat):
    world = mesh_behind_nat(tmp_path, nat)
    assert not connected(world, "b", "c")
    assert paths(world, "b", "c") == "none"
    world.find_paths(seconds=2 * CHECK_SECONDS)
    assert paths(world, "b", "c") == "through a"
    assert hears(world, "b")


@pytest.mark.parametrize(
    ("nat", "expected"), [("open", "direct"), ("masquerade", "direct"), ("random", "through a")]
)
def test_a_relayed_pair_becomes_direct_if_its_routers_allow_that(tmp_path, nat, expected):
    world = mesh_behind_nat(tmp_path, nat)
    world.find_paths()
    sync_all(world)
    world.find_paths()
    assert paths(world, "b", "c") == expected
    world.off("a")
    world.find_paths()
    assert connected(world, "b", "c") is (expected == "direct")


def test_a_lost_direct_path_is_relayed_and_returns_when_the_link_is_repaired(public):
    public.net.cut("b", "c")
    public.find_paths(seconds=27)
    assert paths(public, "b", "c") == "through a"
    public.find_paths()
    assert paths(public, "b", "c") == "through a"
    public.net.heal()
    public.find_paths(seconds=15)
    assert paths(public, "b", "c") == "direct"
    said = [line for line in public.net.nodes["b"].console.said if line.startswith("Reaching")]
    assert said == ["Reaching c through a.", "Reaching c directly."]


def test_a_short_outage_changes_no_endpoint(public):
    sync_all(public)
    public.net.cut("b", "c")
    public.find_paths(seconds=3 * CHECK_SECONDS)
    public.net.heal()
    public.find_paths()
    assert endpoint_changes(public, "b") == endpoint_changes(public, "c") == []


@pytest.mark.parametrize("seconds", [30, 90, 170])
def test_a_member_that_was_cut_off_is_direct_as_soon_as_its_link_is_repaired(public, seconds):
    public.net.partition("ab", "c")
    public.find_paths(seconds=seconds)
    assert paths(public, "a", "c") == "none"
    public.net.heal()
    assert hears(public, "c")
    assert paths(public, "a", "c") == paths(public, "b", "c") == "direct"


def test_a_member_that_was_off_for_long_is_direct_as_soon_as_it_has_booted(public):
    public.off("c")
    public.find_paths(seconds=240)
    public.boot("c")
    public.settle()
    assert paths(public, "a", "c") == paths(public, "b", "c") == "direct"


def test_another_member_takes_over_when_the_relay_dies(tmp_path):
    world = relayed_pair(tmp_path, "ad")
    assert paths(world, "b", "c") == "through a"
    world.off("a", seconds=0)
    world.find_paths(seconds=33)
    assert paths(world, "b", "c") == "through d"


def test_a_pair_is_relayed_again_when_its_only_relay_returns(relayed):
    relayed.off("a", seconds=0)
    relayed.find_paths(seconds=300)
    assert paths(relayed, "b", "c") == "none"
    relayed.boot("a")
    relayed.find_paths()
    assert paths(relayed, "b", "c") == "through a"


def test_a_relayed_member_is_relayed_again_after_its_reboot(relayed):
    relayed.off("c", seconds=0)
    relayed.boot("c")
    relayed.find_paths(seconds=2 * CHECK_SECONDS)
    assert paths(relayed, "b", "c") == "through a"


def test_a_boot_starts_at_the_endpoint_at_which_a_member_was_last_heard(tmp_path):
    world = mesh_behind_nat(tmp_path, "open", "a", "b")
    world.sync("a")
    world.boot("a")
    assert peer(world, "a", "b").endpoint == world.net.nodes["b"].endpoint(51820)


def test_two_members_that_publish_the_same_wrong_endpoint_become_direct(tmp_path):
    """Two cloud machines behind 1:1 NAT have the same private address."""
    world = mesh_behind_nat(tmp_path, "open")
    for name in "bc":
        world.net.nodes[name].machine.hosts = (Endpoint.parse("10.0.0.4:1"),)
    sync_all(world)
    sync_all(world)
    assert world.member("b", "c").endpoints == world.member("a", "b").endpoints
    world.find_paths()
    assert paths(world, "b", "c") == "direct"


def test_a_moved_member_is_followed_without_a_command(public):
    public.net.nodes["c"].move(IPv4Address("198.51.100.7"))
    public.find_paths(seconds=11)
    assert peer(public, "a", "c").endpoint == Endpoint.parse("198.51.100.7:51820")
    assert paths(public, "a", "c") == paths(public, "b", "c") == "direct"


def test_a_changed_port_does_not_interrupt_a_relayed_pair(relayed):
    device(relayed, "c").port = 51999
    relayed.find_paths()
    assert paths(relayed, "b", "c") == "through a"


def test_a_check_of_direct_paths_reads_no_file_and_changes_nothing(public):
    node = public.net.nodes["b"]
    node.paths.genesis.write_bytes(b"a check that loads the node fails on this")
    node.effects.done.clear()
    node.console.said.clear()
    for _ in range(12):
        public.path_finder("b").check()
        public.net.clock.sleep(CHECK_SECONDS)
    assert node.effects.done == node.console.said == []


def test_the_peer_of_an_invite_is_left_alone(public):
    public.invite("a")
    public.find_paths("a", seconds=60)
    assert endpoint_changes(public, "a") == []


def test_a_check_changes_nothing_while_another_process_holds_the_lock(tmp_path):
    world = mesh_behind_nat(tmp_path, "random")
    with store.locked(world.host("b")):
        world.find_paths("b")
    assert endpoint_changes(world, "b") == []
    world.find_paths("b")
    assert paths(world, "b", "c") == "through a"


@pytest.mark.parametrize("event", ["a packet arrives", "the peer is removed", "the interface goes"])
def test_a_check_changes_nothing_if_the_peer_changes_before_it_has_the_lock(public, event):
    public.off("c", seconds=0)
    public.find_paths("b")
    node, key = public.net.nodes["b"], public.loaded("c").identity.wireguard.public
    show = node.wireguard.show

    def show_after_the_event(interface):
        device(public, "b").peers[key].received += 1
        if event == "the peer is removed":
            node.wireguard.remove_peer(interface, key)
        if event == "the interface goes":
            node.wireguard.drop_interface(interface)
        return show(interface)

    node.wireguard.show = show_after_the_event
    node.effects.done.clear()
    public.path_finder("b").check()
    assert endpoint_changes(public, "b") == []


def test_a_probe_that_is_answered_at_once_is_not_undone(public):
    public.net.cut("b", "c")
    to_c = peer(public, "b", "c")

    def respond_through_the_relay(address):
        if address == to_c.wanted.allowed and relay_addresses.is_relayed(to_c.endpoint):
            to_c.received += 1

    public.net.nodes["b"].wireguard.on_ping = respond_through_the_relay
    public.find_paths("b", seconds=4 * CHECK_SECONDS)
    assert relay_addresses.is_relayed(to_c.endpoint)


def test_a_check_without_the_interface_does_nothing(public):
    public.host("b").wireguard.drop_interface("keel0")
    public.find_paths("b")
    assert endpoint_changes(public, "b") == []


def test_a_kernel_without_forwarding_loses_only_the_relay(tmp_path):
    world = mesh_behind_nat(tmp_path, "random", "ad")
    a = world.net.nodes["a"]
    a.proc.answers["nft",] = lambda call: Completed(
        returncode=int(b"fwd to" in call.stdin), stdout=b"", stderr=b""
    )
    a.console.said.clear()
    world.boot("a")
    world.settle()
    world.find_paths()
    assert hears(world, "a")
    assert paths(world, "b", "c") == "through d"
    *_, loaded, _rejections = (call.stdin for call in a.proc.calls if call.argv[0] == "nft")
    assert b"table inet keel" in loaded
    assert sum("cannot be a relay" in line for line in a.console.said) == 1


def test_the_relay_address_follows_when_an_earlier_admission_arrives_late(tmp_path):
    """d and e are admitted at the same time by two members that cannot reach each other."""
    world = mesh_behind_nat(tmp_path, None, "ab", "")
    for name in "de":
        world.node(name, mode="cloud", nat="random")
    world.net.partition("ad", "be")
    world.net.clock.sleep(1)
    world.admit("d", "a")
    world.admit("e", "b")
    assert device(world, "d").relay_address == device(world, "e").relay_address
    world.net.heal()
    for name in "ab":
        world.sync(name)
    world.settle()
    assert device(world, "e").relay_address == relay_addresses.own_address(4)
    world.find_paths(seconds=60)
    assert paths(world, "d", "e").startswith("through ")


@pytest.mark.parametrize("backend", WgBackend)
def test_wireguard_go_keeps_to_the_ip_version_of_its_other_peers(public, backend):
    host = public.host("b")
    device(public, "b").backend = backend
    seen = address_book.MemberAddresses(
        seen={"x": Endpoint.parse("[2001:db8::3]:51820"), "y": NOWHERE}
    )
    address_book.save(host, address_book.AddressBook(members={public.loaded("c").key: seen}))
    public.off("c", seconds=0)
    public.find_paths("b", seconds=60)
    tried = " ".join(endpoint_changes(public, "b"))
    assert str(NOWHERE) in tried
    assert ("2001:db8::3" in tried) is (backend is WgBackend.KERNEL)
    assert path(public, "b", "a") == "direct"


def test_leave_deletes_the_relay_s_table(relayed):
    relayed.leave("c")
    loaded = [call.stdin for call in relayed.net.nodes["c"].proc.calls if call.argv[0] == "nft"]
    assert loaded[-2].endswith(b"delete table netdev keel\n")
