"""The signer dies during the first start of etcd, before it has copied its log of that start."""

import pytest

from keel.mesh.etcdstate import Stage, files
from tests.flow.held import warned
from tests.flow.replace.replace_kit import die, join_all, replace, until_voters
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours


def test_the_last_survivor_of_the_first_start_begins_a_new_one(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", spare="c")
    world.join("c", world.invite("a"))
    die(world, "ab")
    assert files.load_cluster(world.host("c")).stage is Stage.STARTING

    join_all(world, replace(world, "c", "a b"), "xy")

    until_voters(world, "cxy")
    world.timers(*"cxy", seconds=7.0)
    assert len(world.etcd.births()) == 1
    assert [warned(world, host) for host in "cxy"] == [[], [], []]
