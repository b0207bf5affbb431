"""A leave or a join that was cut off ends as if it had not been."""

import pytest

from keel.mesh.node import store
from keel.results.errors import PeerError, Refused
from tests.flow.arranged import arranged, given
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    world = World(scratch)
    world.mesh("ab", spare="c", mode="cloud")
    return world


def test_a_second_leave_sends_the_removal_that_the_first_one_signed(world):
    node = world.net.nodes["b"]
    node.effects.crash_on = lambda text: text.startswith("post ")
    assert node.dies(lambda: world.leave("b"))
    node.new_life()
    signed = world.loaded("b").view.removed
    assert len(signed) == 1
    assert world.leave("b").told == ("a",)
    assert world.loaded("a").view.removed == signed


def test_the_sync_confirms_a_join_whose_confirmation_was_lost(world):
    world.net.lose("request", source="c", path="/v1/hello", count=999)
    with pytest.raises(PeerError):
        world.join("c", world.invite("a"))
    assert world.member("a", "c") is None
    world.net.losses.clear()
    world.sync("c")
    assert world.member("a", "c")
    assert not world.host("c").files.names(world.host("c").paths.pending_joins)


def test_a_node_with_an_unanswered_join_is_told_how_to_discard_it(world):
    token = world.invite("a")
    world.net.cut("a", "c")
    with raises(PeerError, "no-answer"):
        world.join("c", token)
    with raises(Refused, "not-in-mesh") as caught:
        store.require(world.host("c"))
    assert "--discard-pending" in caught.value.remedy()
