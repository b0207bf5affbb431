"""Votes while the members change."""

from keel.mesh.lifecycle.removal_policy import Mode
from tests.flow.world import World


def test_a_vote_can_be_cast_again_after_members_left(tmp_path):
    world = World(tmp_path)
    world.mesh("abcd", mode="cloud")
    world.timers()
    world.remove("b", "a", Mode.VOTE)
    assert (
        world.remove("c", "a", Mode.VOTE).value.votes == "2 of 4 votes counted so far, 3 are needed"
    )
    world.leave("d")
    assert not world.remove("b", "a", Mode.VOTE).value.counts
    assert world.remove("c", "a", Mode.VOTE).value.counts
    assert {member.name for member in world.loaded("b").view.members} == {"b", "c"}
