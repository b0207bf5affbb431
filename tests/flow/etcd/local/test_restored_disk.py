"""The disk age: how a member counts it, and how the start guard asks other members for it."""

from keel.mesh.channel import catch_up
from keel.mesh.etcd.cluster import disk_age
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import self_record
from keel.mesh.reconcile.start_query import ask_members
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


def test_another_member_remembers_the_highest_published_disk_age(pair):
    assert ask_members(pair.host("b")).remembered_age == 0
    self_record.refresh(pair.host("b"), pair.spec("b"), pair.loaded("b"), lived=7)
    pair.sync("b")
    pair.settle()
    assert ask_members(pair.host("b")).remembered_age == 7


def test_unreachable_members_are_asked_for_a_minute(pair):
    pair.net.cut("a", "b")
    before = pair.net.clock.monotonic()
    assert ask_members(pair.host("b")) is None
    assert 60 <= pair.net.clock.monotonic() - before < 65


def test_each_start_of_etcd_raises_the_disk_age_once(world):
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


def test_a_start_during_the_count_is_counted_by_the_next_pass(world):
    formed(world)
    world.tend("b")
    world.net.clock.sleep(3600)
    before = files.load_disk_age(world.host("b")).counter
    host = world.host("b")
    units = world.net.nodes["b"].units

    def and_restarts(address):
        units.restart(UNIT)  # The pass has begun, but has not counted yet.
        world.net.clock.sleep(20)
        return host.etcd_at(address)

    restarts = replace(host, etcd_at=and_restarts)
    disk_age.count_disk_age(State(restarts, world.loaded("b")))
    world.tend("b")
    world.tend("b")
    assert files.load_disk_age(host).counter == before + 2


def test_the_disk_age_is_published_once_the_node_has_caught_up(world):
    formed(world)
    world.tend("b")
    world.net.nodes["b"].units.restart(UNIT)
    catch_up.mark_behind(world.host("b"))
    world.net.clock.sleep(20)
    assert {step.name for step in world.tend("b") if step.open} == {"lived"}
    mine = files.load_disk_age(world.host("b")).counter
    assert ask_members(world.host("b")).remembered_age == mine - 1
    world.sync("b")
    world.tend("b")
    world.sync("b")
    world.settle()
    host = world.host("b")
    assert ask_members(host).remembered_age == mine == files.load_disk_age(host).counter


def test_each_hour_raises_the_disk_age_once(world):
    formed(world)
    world.tend("b")
    before = files.load_disk_age(world.host("b")).counter
    for seconds, counted in ((3500, 0), (200, 1), (3300, 1), (400, 2)):
        world.net.clock.sleep(seconds)
        world.tend("b")
        world.tend("b")
        assert files.load_disk_age(world.host("b")).counter == before + counted
