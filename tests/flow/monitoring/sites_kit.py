"""Builds a mesh of three sites, and adds members to the site behind NAT."""

from tests.flow.arranged import arranged
from tests.flow.commands import typed
from tests.flow.network.paths_kit import mesh_behind_nat
from tests.flow.replace.replace_kit import join_line, run


def settle(world):
    for _ in range(2):
        world.timers(seconds=0)
        world.find_paths(seconds=60)


@arranged
def three_sites(scratch):
    world = mesh_behind_nat(scratch, "masquerade", "ab", "c", "cloud_advanced")
    settle(world)
    return world


def join_at_home(world, name, option=""):
    world.node(name, nat="random").move(world.node("c").outside)
    line = join_line(world, name, run(world, "a", "mesh invite"))
    status, _, notes = typed(world, name, f"{line} {option}")
    assert status == 0
    settle(world)
    return " ".join(" ".join(notes).split())
