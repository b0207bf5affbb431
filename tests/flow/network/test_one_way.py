"""a's packets reach b from an address to which b has lost its route. a's public endpoint works."""

import pytest

from keel.mesh.reach.path_policy import CHECK_SECONDS
from keel.values.types import Endpoint
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.network.paths_kit import connected, mesh_behind_nat, path, paths, sync_all
from tests.flow.network.peers_kit import peer

INSIDE_WG0 = Endpoint.parse("10.8.0.1:51821")
PUBLIC = "203.0.113.1:51820"


def one_way(scratch):
    world = mesh_behind_nat(scratch, "random", "a", "b")
    sync_all(world)
    world.find_paths(seconds=CHECK_SECONDS)
    peer(world, "b", "a").endpoint = INSIDE_WG0
    world.net.dead_end("a", "b", INSIDE_WG0)
    assert not connected(world, "b", "a")
    return world


world = given(one_way)


def test_the_path_finder_leaves_the_endpoint_before_the_session_expires(world):
    before = peer(world, "b", "a").wanted
    world.find_paths(seconds=20)
    assert peer(world, "b", "a").endpoint == INSIDE_WG0
    world.find_paths(seconds=60)
    assert paths(world, "a", "b") == "direct"
    assert str(peer(world, "b", "a").endpoint) == PUBLIC
    after = peer(world, "b", "a").wanted
    assert (after.ipv4_networks, after.keepalive_seconds) == (before.ipv4_networks, 10)


def test_a_one_way_path_is_reported_as_no_path(world):
    world.net.cut("a", "b")
    world.find_paths(seconds=240)
    peer(world, "b", "a").latest_handshake = world.net.clock.now()
    assert path(world, "b", "a") == "none"


@pytest.mark.parametrize("seconds", [0, 60])
def test_the_endpoint_of_the_operator_wins(world, seconds):
    world.find_paths(seconds=seconds)
    status, answer = document(world, "b", f"mesh sync --at a={PUBLIC}")
    assert (status, answer["reached"]) == (0, ["a"])


def test_doctor_names_the_command_with_the_other_endpoint(world):
    remedies = [one["remedy"] for one in document(world, "b", "mesh doctor")[1]["findings"]]
    assert f"`keel mesh sync --at a={PUBLIC}`" in remedies[0]


def test_a_wrong_endpoint_does_not_end_a_working_session(tmp_path):
    world = mesh_behind_nat(tmp_path, None, "ab", "")
    before = peer(world, "b", "a")
    assert document(world, "b", "mesh sync --at a=203.0.113.99:1")[0] == 0
    assert peer(world, "b", "a") is before


def test_data_that_looks_like_handshakes_does_not_end_a_working_session(tmp_path):
    world = mesh_behind_nat(tmp_path, None, "abc", "")
    before = peer(world, "b", "a")
    for _ in range(12):
        before.received += 3 * 1452  # full packets at an MTU of 1420
        peer(world, "b", "c").received += 32
        world.path_finder("b").check()
    assert peer(world, "b", "a") is before
