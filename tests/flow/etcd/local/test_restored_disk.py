"""Before a start over data the peers are asked how long they saw this disk live."""

from keel.mesh.channel import catch_up
from keel.mesh.etcd.cluster import disk_age
from keel.mesh.etcd.cluster.disk_age import ask_remembered_age
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import self_record
from tests.fakes.etcd import UNIT
from tests.flow.arranged import arranged, given
from tests.flow.monitoring.status_kit import formed
from tests.flow.world import World
from tests.records import replace


@arranged
def two_members(scratch):
    world = World(scratch)
    world.mesh("ab")
    return world


pair = given(two_members)


def test_a_peer_remembers_the_highest_lived_that_it_was_told(pair):
    assert ask_remembered_age(pair.host("b")) == 0
    self_record.refresh(pair.host("b"), pair.spec("b"), pair.loaded("b"), lived=7)
    pair.sync("b")
    pair.settle()
    assert ask_remembered_age(pair.host("b")) == 7


def test_peers_that_are_silent_are_asked_for_a_minute(pair):
    pair.net.cut("a", "b")
    before = pair.net.clock.monotonic()
    assert ask_remembered_age(pair.host("b")) is None
    assert 60 <= pair.net.clock.monotonic() - before < 65


def test_each_start_of_etcd_counts_within_the_hour_as_well(world):
    formed(world)
    world.tend("b")
    before = files.load_disk_age(world.host("b")).counter
    world.tend("b")
    assert files.load_disk_age(world.host("b")).counter == before
    world.net.nodes["b"].units.restart(UNIT)
    world.net.clock.sleep(20)
    world.tend("b")
    world.tend("b")
    assert files.load_disk_age(world.host("b")).counter == before + 1


def test_a_start_that_comes_while_one_is_counted_is_counted_as_well(world):
    formed(world)
    world.tend("b")
    world.net.clock.sleep(3600)
    before = files.load_disk_age(world.host("b")).counter
    host = world.host("b")
    units = world.net.nodes["b"].units

    def and_restarts(address):
        units.restart(UNIT)  # after the pass began, before it counts
        world.net.clock.sleep(20)
        return host.etcd_at(address)

    restarts = replace(host, etcd_at=and_restarts)
    disk_age.count_disk_age(State(restarts, world.loaded("b")))
    world.tend("b")
    world.tend("b")
    assert files.load_disk_age(host).counter == before + 2


def test_a_count_that_a_node_may_not_tell_yet_is_told_once_it_may(world):
    formed(world)
    world.tend("b")
    world.net.nodes["b"].units.restart(UNIT)
    catch_up.mark_behind(world.host("b"))
    world.net.clock.sleep(20)
    assert {step.name for step in world.tend("b") if step.open} == {"lived"}
    mine = files.load_disk_age(world.host("b")).counter
    assert ask_remembered_age(world.host("b")) == mine - 1
    world.sync("b")
    world.tend("b")
    world.sync("b")
    world.settle()
    host = world.host("b")
    assert ask_remembered_age(host) == mine == files.load_disk_age(host).counter


def test_an_hour_is_counted_once(world):
    formed(world)
    world.tend("b")
    before = files.load_disk_age(world.host("b")).counter
    for seconds, counted in ((3500, 0), (200, 1), (3300, 1), (400, 2)):
        world.net.clock.sleep(seconds)
        world.tend("b")
        world.tend("b")
        assert files.load_disk_age(world.host("b")).counter == before + counted
