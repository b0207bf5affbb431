"""A mesh whose founder has a host name as its endpoint."""

from tests.flow.arranged import arranged
from tests.flow.commands import typed
from tests.flow.network.pending_change_kit import edit
from tests.flow.world import World

NAME = "home.example.org"
ENDPOINT = f"{NAME}:51820"


def publish(world, *addresses):
    """Set the addresses that every node's name server returns."""
    kinds = (f"STREAM {NAME}", "DGRAM  ", "RAW    ")
    lines = "".join(f"{address:15} {kind}\n" for address in addresses for kind in kinds)
    for node in world.net.nodes.values():
        node.proc.answers["getent", "ahosts", NAME] = lines.encode()


def use_name(world, name):
    edit(world, name, "port: 51820", f"port: 51820, endpoints: ['{ENDPOINT}']")


@arranged
def founder_with_a_name(scratch):
    world = World(scratch)
    for name in "abc":
        world.node(name, mode="cloud")
    publish(world, str(world.net.nodes["a"].outside))
    use_name(world, "a")
    world.create("a")
    world.admit("b")
    world.timers("a", "b", seconds=1)
    for name in "ab":
        typed(world, name, "mesh resolve")
    return world
