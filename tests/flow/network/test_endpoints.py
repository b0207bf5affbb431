"""The endpoints that a member tries for a silent peer."""

from ipaddress import IPv4Address

import pytest

from keel.values.types import Endpoint
from tests.flow.network.peers_kit import NOWHERE, hears, peer
from tests.flow.world import World

ELSEWHERE = Endpoint(host=IPv4Address("198.51.100.77"), port=51820)


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", mode="cloud")
    return world


def test_two_members_with_wrong_endpoints_for_each_other_reconnect(world):
    """No packet arrives on either side, so WireGuard cannot learn the correct endpoint."""
    peer(world, "a", "b").endpoint = peer(world, "b", "a").endpoint = NOWHERE
    assert not hears(world, "a")
    world.find_paths(seconds=40)
    assert hears(world, "a")
    assert hears(world, "b")


def test_the_published_and_the_last_seen_endpoint_are_tried_in_turn(world):
    """b has moved to a new address, and the endpoint in its record is outdated."""
    own = peer(world, "a", "b").endpoint
    assert own is not None
    b = world.net.nodes["b"]
    b.outside = b.inside = IPv4Address("198.51.100.77")
    world.sync("b")
    world.sync("a")
    assert peer(world, "a", "b").endpoint == ELSEWHERE
    world.net.cut("a", "b")
    peer(world, "b", "a").endpoint = NOWHERE
    tried = set()
    for _ in range(45):
        world.find_paths("a", seconds=1)
        tried.add(peer(world, "a", "b").endpoint)
    assert tried == {own, ELSEWHERE}
    world.net.heal()
    world.find_paths("a", seconds=11)
    assert hears(world, "a")
