"""The inviter's disk is put back to a time at which an invite was open that was used since."""

import shutil

import pytest

from keel.errors import Refused
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InvitePhase
from tests.flow.arranged import arranged, given
from tests.flow.world import World


@given
@arranged
def world(scratch):
    """a invited c, and its disk was copied; then c joined."""
    world = World(scratch)
    world.mesh("ab", spare="cd", mode="cloud")
    world.tokens["c"] = world.invite("a")
    state = world.net.nodes["a"].root / "var/lib/keel"
    shutil.copytree(state, state.with_name("yesterday"))
    world.join("c", world.tokens["c"])
    world.settle()
    world.timers()
    return world


def put_back(world):
    node = world.net.nodes["a"]
    node.power_off()
    state = node.root / "var/lib/keel"
    shutil.rmtree(state)
    shutil.copytree(state.with_name("yesterday"), state)
    world.boot("a")


def refused(world, name):
    with pytest.raises(Refused) as caught:
        world.join(name, world.tokens["c"])
    return caught.value


def test_it_lets_nobody_else_in(world):
    put_back(world)
    assert InvitePhase.UNUSED in {one.phase for one in load_invites(world.host("a"))}
    world.settle()
    refusal = refused(world, "d")
    assert refusal.rule == "join-spent"
    assert "c" in refusal.summary()


def test_before_the_others_were_asked_none_of_before_the_boot_is_good(world):
    world.net.partition("a", "bc")
    put_back(world)
    world.settle()
    assert refused(world, "d").rule == "join-behind"
    world.join("d", world.invite("a"))
    world.net.heal()
    world.timers("a")
    assert {one.name for one in world.loaded("a").view.members} == {*"abcd"}


def test_who_used_it_is_a_member_as_before(world):
    put_back(world)
    world.settle()
    world.join("c", world.tokens["c"])
    world.timers()
    assert world.agree("abc")
