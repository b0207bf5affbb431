"""Helpers that test_lost.py shares with other tests."""

from tests.earlier_release import vote_out
from tests.flow.arranged import arranged
from tests.flow.world import World


@arranged
def without_signer(scratch):
    """A cluster of four whose signer is permanently lost, and was removed by votes."""
    world = World(scratch)
    world.cluster("abcd", spare="e", has_key=False)
    world.timers(*"abcd")
    world.off("a")
    vote_out(world, "a", "bcd")
    world.timers(*"bcd")
    return world
