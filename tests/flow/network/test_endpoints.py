"""The endpoints that a member tries for a silent peer."""

from ipaddress import IPv4Address

import pytest

from keel.types import Endpoint
from tests.flow.network.peers_kit import NOWHERE, hears, peer
from tests.flow.world import World

ELSEWHERE = Endpoint(host=IPv4Address("198.51.100.77"), port=51820)


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", mode="cloud")
    return world


def test_two_that_have_each_other_at_a_wrong_place_find_each_other_again(world):
    """Neither hears the other, so neither's WireGuard learns where the other is."""
    peer(world, "a", "b").endpoint = peer(world, "b", "a").endpoint = NOWHERE
    assert not hears(world, "a")
    world.timers(seconds=60)
    assert peer(world, "a", "b").endpoint == NOWHERE  # a moment's silence moves nothing
    world.timers(seconds=60, rounds=4)
    assert hears(world, "a")
    assert hears(world, "b")


def test_where_a_silent_peer_was_heard_last_is_tried_again_by_turns(world):
    """b roamed, and only there it can be found: its record names an endpoint that leads nowhere."""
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
    for _ in range(8):
        world.timers("a", seconds=60)
        tried.add(peer(world, "a", "b").endpoint)
    assert tried == {own, ELSEWHERE}
    world.net.heal()
    world.timers("a", seconds=60, rounds=2)
    assert hears(world, "a")
