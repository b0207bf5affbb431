"""An admission that arrives late changes the relay numbers of the later members."""

import pytest

from keel.mesh.reach import relay_addresses
from keel.mesh.reach.path_policy import CHECK_SECONDS
from tests.flow.network.paths_kit import connected, mesh_behind_nat, paths

pytestmark = pytest.mark.simulated_hours


def number(world, name):
    node = world.loaded(name)
    return relay_addresses.numbers(node.roster)[node.key]


@pytest.mark.parametrize(("relay", "first_to_sync"), ["aa", "ab", "fa"])
def test_a_relayed_pair_keeps_its_path_without_a_search(tmp_path, relay, first_to_sync):
    """The relay a keeps its number, and the relay f does not."""
    world = mesh_behind_nat(tmp_path, None, "ab", "")
    for name, nat in (("c", None), ("d", "random"), ("e", "random"), ("f", None)):
        world.node(name, mode="cloud", nat=nat)
    world.net.partition("adef", "bc")
    if relay == "f":
        world.net.cut("a", "d")
    for name, inviter in ("cb", "fa", "df", "ef"):
        world.net.clock.sleep(5)
        world.admit(name, inviter, mode="cloud")
    world.find_paths(seconds=50)  # Afterwards, the search of a and b is at their direct path.
    assert paths(world, "d", "e") == f"through {relay}"
    assert [number(world, name) for name in "fde"] == [3, 4, 5]

    world.net.heal()
    world.sync(first_to_sync)
    # systemd ignores the start of a unit that is running.
    world.kicks = [kick for kick in world.kicks if kick.args[0].name != first_to_sync]
    world.settle()

    assert [number(world, name) for name in "fde"] == [4, 5, 6]
    assert connected(world, "d", "e")
    world.find_paths(seconds=CHECK_SECONDS)  # The status shows the findings of the last check.
    assert paths(world, "d", "e") == f"through {relay}"
