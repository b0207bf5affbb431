"""Helpers for tests in which a member loses its data and is replaced."""

import pytest

from keel.mesh.etcd.cluster import member_place
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdstate import Stage, files
from keel.results.errors import Refused
from keel.values.types import LOCALHOST
from tests.fakes.etcd import UNIT
from tests.flow.growing import FOUNDERS, the_cluster, voters


def lose(world, name):
    """Stop the member's etcd and delete its data. The rest of the disk stays."""
    node = world.net.nodes[name]
    node.units.stop(UNIT)
    node.files.remove(node.paths.etcd_data)
    world.net.clock.sleep(20)


def recover(world, name):
    return member_place.recover(world.host(name), world.spec(name), world.loaded(name))


def refused(run):
    with pytest.raises(Refused) as caught:
        run()
    return caught.value.rule


def own_id(world, name):
    url = f"https://[{world.loaded(name).address.compressed}]:2380"
    return next(one.id for one in the_cluster(world).members.values() if one.peer_url == url)


def whole_again(world, name):
    """Run the timers, and assert that the member is a voter again and has the data."""
    for _ in range(12):
        if voters(world) == FOUNDERS and world.formed(FOUNDERS):
            break
        world.timers(*FOUNDERS, seconds=7.0)
    world.timers(*FOUNDERS)
    assert world.host(name).etcd_at(LOCALHOST).get(b"early") == b"kept"
    assert files.load_cluster(world.host(name)).stage is Stage.FORMED
    assert not save_received.wants_replacement(world.host(name), world.loaded(name).key)
    assert len(the_cluster(world).members) == 3
    assert len(world.etcd.births()) == 1
