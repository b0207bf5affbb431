"""Meshes just before and just after the bootstrap of etcd."""

from tests.flow.arranged import arranged
from tests.flow.growing import voters
from tests.flow.world import World


@arranged
def two_and_one_invited(scratch):
    """a has created the mesh, b is a member and has its certificate, and c is invited."""
    made = World(scratch)
    made.mesh("ab", spare="cd")
    made.timers("a", "b")
    made.tokens["c"] = made.invite("a")
    return made


def one_cluster(world, *names):
    """Assert that only one cluster ever started, and that exactly these members serve as voters."""
    assert voters(world) == "".join(sorted(names))
    assert world.formed(names)


@arranged
def three_formed(scratch):
    world = two_and_one_invited(scratch)
    world.join("c", world.tokens["c"])
    world.rest("a", "b", "c")
    one_cluster(world, "a", "b", "c")
    return world
