"""A running member learns of its removal, and a stolen one gets no tunnel back."""

import json

import pytest

from keel.mesh.lifecycle.removal_notice import NOTICE_SECONDS
from tests.fakes.effects import Crash
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.growing import four_voters, voters
from tests.flow.held import codes
from tests.flow.monitoring.alerting_kit import CHANNELS, HOOK
from tests.flow.replace.replace_kit import die, hint_of, key, run, until_voters
from tests.flow.world import World


@arranged
def four_with_a_key(scratch):
    world = World(scratch)
    world.mesh("abcd", mode="cloud")
    return world


world = given(four_with_a_key)


def remove(world, at, arguments):
    status, result = document(world, at, f"mesh remove {arguments}")
    assert status == 0, result
    return result["member_told"]


def has_peer(world, at, name):
    return world.loaded(name).address in world.peers(at)


@pytest.mark.simulated_hours
def test_a_removed_voter_says_so_and_a_plain_leave_cleans_up(tmp_path):
    world = four_voters(tmp_path)
    spec = world.host("d").paths.spec
    spec.write_text(spec.read_text() + CHANNELS)
    assert remove(world, "a", "d")
    world.timers("d", seconds=300, rounds=4)
    assert (voters(world), "d" in world.etcd.processes) == ("abc", False)
    assert codes(world, "d") == ["node-removed"]
    text = typed(world, "d", "mesh status")[1]
    assert "This node was removed from the mesh." in text
    assert "down" not in text
    sent = (json.loads(body) for to, body in world.net.nodes["d"].alerts.taken if to == HOOK)
    assert {alert["code"] for message in sent for alert in message["alerts"]} == {"node-removed"}
    begun = world.net.clock.monotonic()
    status, left = document(world, "d", "mesh leave --yes")
    assert (status, left["not_told"], world.net.clock.monotonic() - begun) == (0, [], 0)


def test_a_removal_with_the_key_is_told_and_leaves_no_peer(world):
    assert remove(world, "b", f"d --key {key(world)}")
    assert world.loaded("d").is_removed
    assert not any(has_peer(world, name, "d") for name in "abc")


def test_a_member_behind_a_relay_is_told(fresh):
    fresh.node("a", mode="cloud")
    fresh.create("a")
    for name in "bc":
        fresh.node(name, mode="cloud", nat="random")
        fresh.admit(name)
    fresh.find_paths()
    assert remove(fresh, "b", f"c --key {key(fresh)}")


def test_a_removal_that_the_operator_confirms_is_told_only_then(fresh):
    fresh.mesh("ab", mode="cloud")
    assert document(fresh, "a", "mesh remove b")[0] == 4
    assert not fresh.loaded("b").is_removed
    fresh.confirm("a")
    assert fresh.loaded("b").is_removed


def test_a_stolen_member_is_not_told(world):
    assert not remove(world, "b", f"d --stolen --confirm d --key {key(world)}")
    assert not world.loaded("d").is_removed


def test_a_member_that_was_blocked_for_lack_of_the_key_is_told(world):
    assert document(world, "b", "mesh remove d")[0] == 6
    world.timers("b", rounds=3)
    assert remove(world, "b", f"d --key {key(world)}")
    assert not has_peer(world, "b", "d")


def test_without_a_key_a_blocked_member_may_be_stolen_and_gets_no_tunnel_back(fresh):
    fresh.mesh("abc", mode="cloud", has_key=False)
    fresh.trust("c", "a")
    assert document(fresh, "c", "mesh remove a")[0] == 6
    fresh.trust("a", "c")
    for name in "ac":
        fresh.sync(name)
    _, text, notes = typed(fresh, "c", "mesh remove a")
    assert (text, fresh.loaded("a").is_removed) == ("Removed a from the mesh.", False)
    assert "a may not know of its removal" in notes[-1]


@pytest.mark.parametrize(("silence", "wait"), [(1, NOTICE_SECONDS), (200, 0)])
def test_only_a_member_that_has_just_died_costs_a_short_wait(world, silence, wait):
    world.off("d", seconds=silence)
    begun = world.net.clock.monotonic()
    assert not remove(world, "a", "d")
    assert world.net.clock.monotonic() - begun <= wait + 1
    assert not has_peer(world, "a", "d")


def test_running_a_killed_command_again_closes_all_tunnels(world):
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda _: world.loaded("d").is_removed
    with pytest.raises(Crash):
        world.remove("a", "d")
    node.new_life()
    assert has_peer(world, "a", "d")
    world.remove("a", "d")
    world.settle()
    assert not any(has_peer(world, name, "d") for name in "abc")


def test_the_key_is_named_before_a_block_is_offered(world):
    said = world.net.nodes["b"].console.said
    said.clear()
    typed(world, "b", "mesh remove d")
    assert said[0].startswith("To remove d from the mesh, run `keel mesh remove d --key FILE`")
    assert len(said[0].splitlines()) == 2


def test_a_member_that_lacks_the_record_of_the_recovery_key_gets_it_with_its_removal(fresh):
    fresh.mesh("abcd", mode="cloud", has_key=False)
    fresh.net.partition("abc", "d")
    made = fresh.host("a").paths.first_recovery_key
    run(fresh, "a", f"mesh recovery-key {made}")
    made.rename(key(fresh))
    fresh.kicks.clear()
    fresh.net.heal()
    assert fresh.loaded("d").view.recovery_key is None
    assert remove(fresh, "b", f"d --key {key(fresh)}")
    assert fresh.loaded("d").is_removed


@pytest.mark.simulated_hours
def test_a_voter_whose_removal_proves_void_serves_again_without_a_warning(tmp_path):
    world = four_voters(tmp_path)
    world.admit("e", by="d")
    until_voters(world, "abcde")
    world.net.partition("abc", "de")
    assert not remove(world, "a", "d")
    assert typed(world, "d", "mesh remove e --without-quorum --end-cluster --confirm e")[0] == 4
    world.confirm("d")
    world.timers("e", rounds=2)
    assert (codes(world, "e"), "e" in world.etcd.processes) == (["node-removed"], False)
    world.net.heal()
    world.timers(*"abce", rounds=6)
    assert (voters(world), codes(world, "e")) == ("abce", [])


@pytest.mark.simulated_hours
def test_two_members_that_were_removed_while_off_are_told_of_that_possibility(fresh):
    fresh.mesh("abcde", mode="cloud")
    die(fresh, "de")
    for name in "de":
        remove(fresh, "a", name)
    for name in "de":
        fresh.boot(name)
    fresh.timers(rounds=2)
    assert "this node may have been removed" in hint_of(fresh, "d", "member-down")
