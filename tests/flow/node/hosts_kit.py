"""Meshes whose nodes have an /etc/hosts."""

from tests.flow.arranged import arranged
from tests.flow.world import World

DEBIAN = b"127.0.0.1 localhost\n::1 localhost ip6-localhost\n"
PRINTER = b"192.0.2.7 printer\n"


@arranged
def two_with_hosts(scratch):
    """a and b are members, and c is ready to join."""
    world = World(scratch)
    for name in "abc":
        world.node(name, mode="cloud").paths.hosts.write_bytes(DEBIAN)
    world.create("a")
    world.admit("b")
    world.timers("a", "b")
    return world


def hosts(world, name):
    return world.net.nodes[name].paths.hosts


def resolved(world, name):
    """Return the address of each name that the node has in the mesh's prefix."""
    rows = (line.split() for line in hosts(world, name).read_text().splitlines())
    return {each: row[0] for row in rows if row and row[0].startswith("fd") for each in row[1:]}


def expected(world, on, members):
    """The node's own short name is its host name, which keel leaves alone."""
    addresses = {name: str(world.loaded(name).address) for name in members}
    long = {f"{name}.keel": address for name, address in addresses.items()}
    return long | {name: address for name, address in addresses.items() if name != on}
