"""A mesh whose members can run etcd, but which has no root certificate."""

from tests.flow.arranged import arranged
from tests.flow.world import World


@arranged
def without_root(scratch, names="abc"):
    world = World(scratch)
    mesh_without_root(world, names)
    return world


def mesh_without_root(world, names):
    """The first node creates the mesh and invites the others. Only then can the nodes run etcd."""
    for name in names:
        world.node(name, mode="cloud")
    world.create(names[0])
    for name in names[1:]:
        world.admit(name, names[0])
    for name in names:
        world.make_capable(name)
    world.timers()
