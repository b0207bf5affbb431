"""Helpers that test_lost.py shares with other tests."""

from tests.flow.arranged import arranged
from tests.flow.commands import typed
from tests.flow.world import World


def vote_out(world, name, voters):
    """Each voter runs the removal. The vote that makes a majority removes the member."""
    for voter in voters:
        assert typed(world, voter, f"mesh remove --lost {name} --confirm {name}")[0] == 0
        world.settle()


@arranged
def without_signer(scratch):
    """A cluster of four whose signer is permanently lost, and was removed by votes."""
    world = World(scratch)
    world.cluster("abcd", spare="e")
    world.timers(*"abcd")
    world.off("a")
    vote_out(world, "a", "bcd")
    world.timers(*"bcd")
    return world
