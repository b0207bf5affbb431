"""A machine is copied, moved or rolled back at each moment of its life."""

import shutil

import pytest

from keel.mesh.node import own_machine
from keel.results.errors import Exit, KeelError
from tests.fakes.effects import crash_points
from tests.flow.arranged import arranged
from tests.flow.commands import document, typed
from tests.flow.growing import FOUNDERS, three_voters
from tests.flow.held import codes
from tests.flow.node.clone_kit import (
    ELSEWHERE,
    boot_copy,
    copy_disk,
    give_tunnel,
    plug_card,
    reboot,
    rename,
    take_turns,
)
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours


@arranged
def founder(scratch):
    world = World(scratch)
    world.mesh("a", spare="b", mode="cloud")
    return world


@arranged
def pair(scratch):
    world = World(scratch)
    world.mesh("ab", mode="cloud")
    return world


def start_copy(world, name):
    """Boot a copy that does not compete for the original's tunnels, and give it its own name."""
    copy_disk(world, name)
    world.boot("x")
    rename(world, "x", name)


def members(world, name="a"):
    return sorted(member.name for member in world.loaded(name).view.members)


def kill(world, name, run, effect):
    """Kill a command before the first effect that has this text."""
    node = world.net.nodes[name]
    node.effects.crash_on = lambda text: effect in text
    assert node.dies(run)
    node.new_life()


def leave(world, name):
    return document(world, name, "mesh leave --yes")[1].get("rule")


# Before a membership


def test_a_copy_of_an_installed_machine_joins_as_another_node(tmp_path):
    world = founder(tmp_path)
    start_copy(world, "b")
    world.admit("b")
    world.admit("x")
    assert members(world) == ["a", "b", "x"]


def test_a_copy_of_an_interrupted_create_makes_its_own_keys(fresh):
    fresh.node("a", mode="cloud")
    kill(fresh, "a", lambda: fresh.create("a"), "genesis")
    start_copy(fresh, "a")
    one, other = fresh.create("a").identity, fresh.create("x").identity
    assert one.signing.public != other.signing.public
    assert one.wireguard.public != other.wireguard.public


def test_a_copy_of_an_unfinished_join_makes_its_own_keys(tmp_path):
    """The copy is made at each fourth effect of the join, until the node is in the mesh."""
    clean = founder(tmp_path / "clean")
    clean.join("b", clean.invite("a"))
    tried = 0
    for point in list(crash_points(clean.net.nodes["b"].effects))[::4]:
        world = founder(tmp_path / str(point.number))
        node, token = world.net.nodes["b"], world.invite("a")
        node.effects.crash_at = point.number
        assert node.dies(lambda: world.join("b", token))  # noqa: B023
        node.new_life()
        if node.paths.genesis.exists():
            break
        start_copy(world, "b")
        world.join("b", token)
        world.admit("x")
        assert members(world) == ["a", "b", "x"], point
        tried += 1
    assert tried > 5


def test_a_machine_that_gets_another_address_keeps_the_keys_of_its_join(tmp_path):
    world = founder(tmp_path)
    token = world.invite("a")
    kill(world, "b", lambda: world.join("b", token), "genesis")
    world.net.nodes["b"].move(ELSEWHERE)
    world.join("b", token)
    assert members(world) == ["a", "b"]


def test_a_copy_of_the_founder_is_told_how_to_join_its_original(tmp_path):
    world = founder(tmp_path)
    start_copy(world, "a")
    token = world.invite("a")
    with pytest.raises(KeelError, match="has the keys of the inviter") as refusal:
        world.join("x", token)
    assert "`keel mesh leave --copy`" in refusal.value.remedy()
    assert typed(world, "x", "mesh leave --copy --confirm a")[0] == Exit.DONE
    world.join("x", token)
    assert members(world) == ["a", "x"]


def test_a_copy_of_a_machine_that_has_left_joins_as_another_node(tmp_path):
    world = pair(tmp_path)
    world.leave("b")
    start_copy(world, "b")
    world.admit("b")
    world.admit("x")
    assert members(world) == ["a", "b", "x"]


# Members


def with_unconfirmed_join(scratch):
    world = founder(scratch)
    token = world.invite("a")
    kill(world, "b", lambda: world.join("b", token), "keel-mesh-sync.timer")
    assert world.host("b").paths.genesis.exists()
    copy_disk(world, "b")
    world.join("b", token)
    world.net.nodes["x"].units.enable(*world.net.nodes["b"].units.enabled())
    return world


def without_etcd(scratch):
    world = pair(scratch)
    copy_disk(world, "b")
    return world


def during_a_key_rotation(scratch):
    world = pair(scratch)
    kill(world, "b", lambda: typed(world, "b", "mesh rotate-key"), "roster/")
    assert world.loaded("b").key_rotation is not None
    copy_disk(world, "b")
    return world


def with_the_same_mac_address(scratch):
    world = pair(scratch)
    plug_card(world.net.nodes["b"], "52:54:00:00:00:01")
    world.sync("b")
    plug_card(copy_disk(world, "b"), "52:54:00:00:00:01")
    return world


@pytest.mark.parametrize(
    "arrange",
    [with_unconfirmed_join, without_etcd, during_a_key_rotation, with_the_same_mac_address],
)
def test_a_copy_of_a_member_is_noticed_and_can_be_detached(tmp_path, arrange):
    world = arrange(tmp_path)
    give_tunnel(world, "x", "b")
    world.boot("x")
    world.settle()
    take_turns(world, "b", 3)
    assert all("clone" in codes(world, one) for one in "abx")
    assert leave(world, "x") == leave(world, "b") == "machine-copied"
    assert typed(world, "x", "mesh leave --copy --confirm b")[0] == Exit.DONE
    world.net.heal()
    world.timers("a", "b", rounds=8)
    assert members(world) == ["a", "b"]
    assert not {"clone", "member-down", "key-rotation-open"} & {*codes(world), *codes(world, "b")}


def test_a_copy_from_before_the_cluster_does_not_found_it(fresh):
    fresh.mesh("ab", spare="c")
    boot_copy(fresh, "b")
    fresh.admit("c")
    fresh.timers(*"axc", seconds=7.0, rounds=3)
    assert "x" not in fresh.etcd.processes
    take_turns(fresh, "b", 2)
    assert "x" not in fresh.etcd.processes
    fresh.off("x")
    fresh.net.heal()
    fresh.rest(*FOUNDERS, rounds=30)
    assert fresh.formed(FOUNDERS)


@pytest.mark.parametrize("has_data", [False, True])
def test_a_copy_of_a_learner_starts_no_etcd(tmp_path, has_data):
    world = three_voters(tmp_path)
    node = world.net.nodes["d"]
    world.join("d", world.invite("a"))
    if not has_data:
        world.etcd.guards["d"] = lambda: False
    world.settle()
    world.timers("a", "d", seconds=5.0, rounds=1)
    assert node.paths.etcd_cluster.exists()
    assert ("d" in world.etcd.processes) == has_data
    boot_copy(world, "d")
    world.timers("x", "a", seconds=7.0, rounds=2)
    assert "x" not in world.etcd.processes
    assert leave(world, "x") == "machine-unchecked"


def test_a_copy_admits_no_node_with_an_invite_of_the_original(tmp_path):
    world = pair(tmp_path)
    token = world.invite("b")
    world.net.nodes["b"].power_off()
    plug_card(world.net.nodes["b"], "52:54:00:00:00:02")
    world.boot("b")
    world.settle()
    world.node("c", mode="cloud")
    with pytest.raises(KeelError, match="was moved or copied"):
        world.join("c", token)
    world.timers("a", "b", rounds=6)
    world.join("c", token)
    assert members(world, "b") == ["a", "b", "c"]


# Machines without a copy


def move(world, name):
    plug_card(world.net.nodes[name], "52:54:00:00:00:02")
    reboot(world, name)


def test_a_moved_member_accepts_commands_after_five_minutes(tmp_path):
    world = pair(tmp_path)
    move(world, "b")
    assert leave(world, "b") == "machine-unchecked"
    for _ in range(6):
        world.timers("a", "b")
        assert "clone" not in codes(world)
    assert not world.member("a", "b").facts.is_new_machine
    reboot(world, "b")
    assert leave(world, "b") is None
    assert members(world) == ["a"]


def test_a_moved_only_member_waits_for_nothing(tmp_path):
    world = founder(tmp_path)
    move(world, "a")
    assert document(world, "a", "mesh invite")[0] == Exit.DONE
    assert not own_machine.is_foreign(world.host("a"))


def test_a_moved_last_survivor_resets_the_cluster_after_the_hinted_command(tmp_path):
    world = three_voters(tmp_path)
    world.etcd.write_logs()
    world.off("b")
    world.off("c")
    move(world, "a")
    reset = "mesh etcd reset --dead b --dead c"
    assert "`keel mesh up --moved`" in document(world, "a", reset)[1]["remedy"]
    assert typed(world, "a", "mesh up --moved --dry-run")[0] == Exit.DONE
    assert own_machine.is_foreign(world.host("a"))
    assert typed(world, "a", "mesh up --moved")[0] == Exit.DONE
    assert typed(world, "a", reset)[0] == Exit.DONE
    assert world.formed("a")


def test_a_copy_of_the_state_of_the_previous_release_is_held_back_too(tmp_path):
    world = three_voters(tmp_path)
    world.host("b").paths.machine.unlink()
    boot_copy(world, "b")
    assert "x" not in world.etcd.processes
    assert leave(world, "x") == "machine-unchecked"


def test_a_return_to_a_snapshot_with_memory_is_no_clone(tmp_path):
    world = pair(tmp_path / "world")
    node = world.net.nodes["b"]
    shutil.copytree(node.root, tmp_path / "snapshot")
    for last in (8, 9):
        node.move(ELSEWHERE + last)
        world.timers("b", "a")
    shutil.rmtree(node.root)
    shutil.copytree(tmp_path / "snapshot", node.root)
    for _ in range(3):
        world.timers("b", "a")
        assert "clone" not in (*codes(world, "a"), *codes(world, "b"))
    assert "has returned to a snapshot" in document(world, "b", "mesh invite")[1]["summary"]
    assert leave(world, "b") is None
