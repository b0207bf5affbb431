"""Helpers that test_form.py shares with other tests."""

from tests.flow.arranged import arranged
from tests.flow.world import World


@arranged
def without_root(scratch, names="abc"):
    world = World(scratch)
    mesh_without_root(world, names)
    return world


def mesh_without_root(world, names):
    """A mesh that was made on nodes that could not run etcd, and can now; a invited everybody."""
    for name in names:
        world.node(name, mode="cloud")
    world.create(names[0])
    for name in names[1:]:
        world.admit(name, names[0])
    for name in names:
        world.make_capable(name)
    world.timers()
