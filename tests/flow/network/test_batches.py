"""When wireguard-go may send batches. The scenario traffic_relayed has the kernel's own counts."""

from keel.mesh.reach.batches import HOLD_SECONDS, PERIOD_SECONDS
from keel.mesh.reach.path_finder import PathFinder
from keel.mesh.reach.path_policy import CHECK_SECONDS
from keel.ports import WgBackend
from tests.flow.arranged import given
from tests.flow.network.paths_kit import mesh_behind_nat, paths, sync_all

ONE_PERIOD = PERIOD_SECONDS + 2 * CHECK_SECONDS


def with_wireguard_go(scratch):
    """b and c meet through a. No member sends batches, as after a start or an upgrade."""
    world = mesh_behind_nat(scratch, "random")
    for node in world.net.nodes.values():
        node.wireguard.devices["keel0"].backend = WgBackend.USERSPACE
    sync_all(world)
    return world


mesh = given(with_wireguard_go)


def batching(world):
    nodes = world.net.nodes.items()
    return "".join(name for name, node in nodes if node.wireguard.devices["keel0"].sends_batches)


def test_batches_begin_after_a_minute_without_fragments(mesh):
    mesh.find_paths(seconds=PERIOD_SECONDS - CHECK_SECONDS)
    assert batching(mesh) == ""
    mesh.find_paths(seconds=3 * CHECK_SECONDS)
    assert batching(mesh) == "abc"


def test_a_fragment_stops_the_batches_at_the_next_check_and_only_on_that_member(mesh):
    mesh.find_paths(seconds=ONE_PERIOD)
    b = mesh.net.nodes["b"]
    for _ in range(2):
        b.wireguard.fragmented += 1
        mesh.find_paths(seconds=CHECK_SECONDS)
        assert batching(mesh) == "ac"
    assert sum("sends no batches" in line for line in b.console.said) == 1


def test_batches_return_only_after_the_fragments_have_ended(mesh):
    for _ in range(2):
        mesh.net.nodes["a"].wireguard.fragmented += 1
        mesh.find_paths("a", seconds=HOLD_SECONDS - CHECK_SECONDS)
        assert batching(mesh) == ""
    mesh.find_paths("a", seconds=3 * CHECK_SECONDS)
    assert batching(mesh) == "a"


def test_a_restarted_channel_counts_the_earlier_fragments(mesh):
    mesh.find_paths(seconds=ONE_PERIOD)
    mesh.net.nodes["b"].wireguard.fragmented = 1
    PathFinder(mesh.host("b"), "keel0", mesh.loaded("b").prefix).check()
    assert batching(mesh) == "ac"


def test_a_restarted_wireguard_go_gets_its_batches_back(mesh):
    mesh.find_paths(seconds=ONE_PERIOD)
    mesh.net.nodes["b"].wireguard.devices["keel0"].sends_batches = False
    mesh.find_paths(seconds=ONE_PERIOD)
    assert batching(mesh) == "abc"


def test_a_member_that_cannot_relay_sends_no_batches_while_it_uses_a_relay(mesh):
    mesh.find_paths(seconds=ONE_PERIOD)
    assert paths(mesh, "b", "c") == "through a"
    for name in "ac":
        mesh.net.nodes[name].paths.cannot_relay.touch()
    mesh.find_paths(seconds=ONE_PERIOD)
    assert batching(mesh) == "ab"
