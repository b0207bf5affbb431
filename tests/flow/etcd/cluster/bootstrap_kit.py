"""Helpers that test_bootstrap.py shares with other tests."""

from tests.flow.arranged import arranged
from tests.flow.growing import voters
from tests.flow.world import World


@arranged
def two_and_one_invited(scratch):
    """a founded the mesh, b is in it and has its grant, c is invited."""
    made = World(scratch)
    made.mesh("ab", spare="cd")
    made.timers("a", "b")
    made.tokens["c"] = made.invite("a")
    return made


def one_cluster(world, *names):
    """One bootstrap ever, its voters exactly these, all of them serving."""
    assert voters(world) == "".join(sorted(names))
    assert world.formed(names)


# --- what a member refuses


@arranged
def three_formed(scratch):
    world = two_and_one_invited(scratch)
    world.join("c", world.tokens["c"])
    world.rest("a", "b", "c")
    one_cluster(world, "a", "b", "c")
    return world
