"""Which silent members may be running, by the path over which they last responded."""

import pytest

from keel.mesh.reach import last_paths
from tests.flow.network.paths_kit import one_public_member

pytestmark = pytest.mark.simulated_hours


def unreachable(world, name, responding):
    node = world.loaded(name)
    keys = [world.loaded(other).key for other in responding]
    return {
        node.name_of(key): (path.relayed, [node.name_of(needed) for needed in path.needs])
        for key, path in last_paths.unreachable(world.host(name), node, keys).items()
    }


def test_a_member_is_unreachable_only_while_the_member_that_its_path_needs_is_silent(tmp_path):
    world = one_public_member(tmp_path)
    assert unreachable(world, "b", "acd") == {}
    assert unreachable(world, "b", "a") == {}
    assert unreachable(world, "b", "d") == {"c": (True, ["a"])}
    assert unreachable(world, "b", "") == {"c": (True, ["a"]), "d": (False, ["a"])}
    assert unreachable(world, "a", "") == {}


def test_the_last_path_outlasts_a_reboot_without_the_relay(tmp_path):
    world = one_public_member(tmp_path)
    world.off("a")
    world.off("c")
    world.boot("c")
    world.sync("c")
    assert unreachable(world, "c", "") == {"b": (True, ["a"]), "d": (True, ["a"])}


def test_without_a_remembered_path_a_member_behind_nat_needs_the_public_member(tmp_path):
    world = one_public_member(tmp_path)
    world.host("b").paths.reach_hints.unlink()
    assert unreachable(world, "b", "d") == {"c": (False, ["a"])}


def test_an_idle_mesh_does_not_write_the_paths_again(tmp_path):
    world = one_public_member(tmp_path)
    files = [world.host(name).paths.reach_hints for name in "abcd"]
    before = [(file.stat().st_ino, file.stat().st_mtime_ns) for file in files]
    world.find_paths(seconds=60)
    world.timers(seconds=0)
    assert [(file.stat().st_ino, file.stat().st_mtime_ns) for file in files] == before
