"""The inviter's disk is restored from a backup in which a used invite is still open."""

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
    """a's disk was copied after a had invited c, and before c joined."""
    world = World(scratch)
    world.mesh("ab", spare="cd", mode="cloud")
    world.tokens["c"] = world.invite("a")
    state = world.net.nodes["a"].root / "var/lib/keel"
    shutil.copytree(state, state.with_name("yesterday"))
    world.join("c", world.tokens["c"])
    world.settle()
    world.timers()
    return world


def restore_inviter(world):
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
    restore_inviter(world)
    assert InvitePhase.UNUSED in {one.phase for one in load_invites(world.host("a"))}
    world.settle()
    refusal = refused(world, "d")
    assert refusal.rule == "join-spent"
    assert refusal.summary().endswith("already used by node c")


def test_a_restored_inviter_refuses_older_invites_until_it_has_caught_up(world):
    world.net.partition("a", "bc")
    restore_inviter(world)
    world.settle()
    assert refused(world, "d").rule == "join-behind"
    world.join("d", world.invite("a"))
    world.net.heal()
    world.timers("a")
    assert {one.name for one in world.loaded("a").view.members} == {*"abcd"}


def test_the_node_that_used_the_invite_stays_a_member(world):
    restore_inviter(world)
    world.settle()
    world.join("c", world.tokens["c"])
    world.timers()
    assert world.agree("abc")
