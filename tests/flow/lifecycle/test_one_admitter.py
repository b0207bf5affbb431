"""No join gives a key a second admitter, which could cancel a removal by the first."""

import shutil

import pytest

from keel.mesh.channel import broadcast
from keel.mesh.lifecycle import rekey
from keel.mesh.membership.records import Admission
from keel.results.errors import KeelError
from tests.fakes.effects import Crash
from tests.flow.arranged import arranged, given
from tests.flow.commands import document
from tests.flow.growing import three_voters
from tests.flow.replace.replace_kit import join_line, run, until_voters
from tests.flow.world import World


@arranged
def founder_is_off(scratch):
    world = World(scratch)
    world.mesh("abc", spare="de", mode="cloud")
    world.off("a")
    return world


@arranged
def unknown_to_the_founder(scratch):
    world = founder_is_off(scratch)
    world.admit("d", by="b", mode="cloud")
    return world


before_the_join = given(founder_is_off)
world = given(unknown_to_the_founder)


def only_the_founder_returns(world):
    for name in "bc":
        world.off(name)
    world.boot("a")
    world.net.clock.sleep(1)


def admitters(world, at, name):
    node, key = world.loaded(at), world.loaded(name).key
    admissions = (one for one in node.roster.bodies(Admission) if one.ed25519 == key)
    return [node.name_of(one.admitted_by) for one in admissions]


def interrupt_join(world, name, token, effect):
    node = world.net.nodes[name]
    node.effects.crash_on = lambda text: effect in text
    with pytest.raises(Crash):
        world.join(name, token)
    node.new_life()


def test_a_removal_outlasts_a_join_through_a_member_that_has_missed_it(world):
    world.off("d")
    world.remove("b", "d")
    only_the_founder_returns(world)
    world.boot("d")
    world.join("d", world.invite("a"))
    assert admitters(world, "a", "d") == admitters(world, "d", "d") == ["b"]
    world.boot("b")
    world.sync("a")
    assert world.member("a", "d") is world.member("b", "d") is None


def test_a_member_keeps_its_address_and_its_rotated_key_with_a_restored_inviter(world):
    roster, backup = world.host("a").paths.roster, world.scratch() / "backup"
    shutil.copytree(roster, backup)
    world.boot("a")
    world.settle()
    rekey.rotate(world.host("d"), world.spec("d"))
    shutil.rmtree(roster)
    backup.rename(roster)
    before = world.loaded("d")
    assert before.me.wireguard != before.me.admission.wireguard
    only_the_founder_returns(world)
    world.join("d", world.invite("a"))
    assert world.loaded("a").view.by_address(before.address).wireguard == before.me.wireguard
    assert admitters(world, "a", "d") == ["b"]


@pytest.mark.parametrize("full", [False, True])
def test_a_ping_does_not_confirm_an_interrupted_join(world, full):
    only_the_founder_returns(world)
    token = world.invite("a")
    interrupt_join(world, "d", token, "join.json")
    world.boot("d")
    world.net.clock.sleep(20)
    inviter = [world.member("d", "a")]
    pings = broadcast.ping(world.host("d"), world.loaded("d"), inviter, full=full)
    assert broadcast.answered(pings)
    assert admitters(world, "a", "d") == []
    world.join("d", token)
    assert admitters(world, "a", "d") == ["b"]


def test_a_new_node_takes_new_keys_for_another_inviter(before_the_join):
    world = before_the_join
    token = world.invite("b")
    interrupt_join(world, "d", token, "mesh/roster/")
    assert document(world, "b", f"mesh invite --cancel {token.invite}")[0] == 0
    (removed,) = world.loaded("b").view.removed
    only_the_founder_returns(world)
    assert world.join("d", world.invite("a")).node.key != removed


@pytest.mark.parametrize("last", "ab")
def test_both_tokens_outlast_interrupted_attempts_with_two_inviters(before_the_join, last):
    world = before_the_join
    tokens = {"b": world.invite("b")}
    interrupt_join(world, "d", tokens["b"], "mesh/roster/")
    only_the_founder_returns(world)
    tokens["a"] = world.invite("a")
    interrupt_join(world, "d", tokens["a"], "mesh/roster/")
    world.boot("b")
    world.join("d", tokens[last])
    assert admitters(world, last, "d") == [last]


@pytest.mark.simulated_hours
def test_a_node_becomes_a_voter_with_the_keys_for_its_second_inviter(tmp_path):
    world = three_voters(tmp_path)
    world.node("d")
    token = world.invite("a")
    interrupt_join(world, "d", token, "mesh/roster/")
    assert document(world, "a", f"mesh invite --cancel {token.invite}")[0] == 0
    world.join("d", world.invite("b"))
    until_voters(world, "abcd")
    assert document(world, "d", "mesh status")[1]["warnings"] == []


@pytest.mark.simulated_hours
def test_a_refusal_by_a_second_inviter_does_not_spoil_the_first_token(tmp_path):
    world = three_voters(tmp_path)
    first = join_line(world, "d", run(world, "a", "mesh invite"))
    node = world.net.nodes["d"]
    node.effects.crash_on = lambda text: "mesh/roster/" in text
    with pytest.raises(Crash):
        run(world, "d", first)
    node.new_life()
    second = world.invite("b")
    run(world, "b", f"mesh invite --cancel {second.invite}")
    with pytest.raises(KeelError):
        world.join("d", second)
    run(world, "d", first)
    until_voters(world, "abcd")
    assert document(world, "d", "mesh status")[1]["warnings"] == []


def test_a_node_that_has_its_own_removal_does_not_use_up_a_token(world):
    world.remove("b", "d")
    only_the_founder_returns(world)
    token = world.invite("a")
    with pytest.raises(KeelError) as refusal:
        world.join("d", token)
    assert refusal.value.rule == "join-key-removed"
    world.leave("d")
    world.join("d", token)


def test_an_interrupted_join_does_not_finish_with_a_name_that_is_taken_by_now(before_the_join):
    world = before_the_join
    token = world.invite("b")
    interrupt_join(world, "d", token, "mesh/roster/")
    spec = world.host("e").paths.spec
    spec.write_text(spec.read_text().replace("name: e", "name: d"))
    world.admit("e", by="c", mode="cloud")
    with pytest.raises(KeelError, match="another machine has joined as d"):
        world.join("d", token)
    assert world.loaded("b").view.named("d") == (world.member("b", "e"),)


def test_the_sync_does_not_confirm_the_join_of_a_node_that_was_removed_meanwhile(world):
    world.net.partition(["a"], ["b", "c"])
    world.boot("a")
    world.net.clock.sleep(1)
    token = world.invite("a")
    world.net.lose("request", source="d", target="a", path="/v1/hello", count=999)
    with pytest.raises(KeelError):
        world.join("d", token)
    assert world.remove("b", "d").value.is_notified
    world.net.losses.clear()
    world.sync("d")
    assert admitters(world, "a", "d") == []


def test_an_unconfirmed_node_does_not_bring_a_taken_name_to_another_inviter(before_the_join):
    world = before_the_join
    interrupt_join(world, "d", world.invite("b"), "/v1/hello")
    world.off("b")
    for machine, name in (("e", "d"), ("d", "x")):
        spec = world.host(machine).paths.spec
        spec.write_text(spec.read_text().replace(f"name: {machine}", f"name: {name}"))
    world.admit("e", by="c", mode="cloud")
    token = world.invite("c")
    with pytest.raises(KeelError, match="began to join as d"):
        world.join("d", token)
    world.sync("d")
    world.leave("d")
    assert document(world, "c", f"mesh invite --cancel {token.invite}")[0] == 0
    world.join("d", world.invite("c"))
    assert sorted(one.display for one in world.loaded("c").view.members) == list("abcdx")
