"""Helpers that test_lost.py shares with other tests."""

from tests.flow.arranged import arranged
from tests.flow.commands import typed
from tests.flow.world import World


def vote_out(world, name, voters):
    """Each types it; the last one's word removes it for all."""
    for voter in voters:
        assert typed(world, voter, f"mesh remove --lost {name} --confirm {name}")[0] == 0
        world.settle()


@arranged
def without_signer(scratch):
    """Of four members of a cluster the signer is off for good, and the others voted it out."""
    world = World(scratch)
    world.cluster("abcd", spare="e")
    world.timers(*"abcd")
    world.off("a")
    vote_out(world, "a", "bcd")
    world.timers(*"bcd")
    return world
