"""Reservations keep two nodes from making a root each: who may be reserved, and for how long."""

from datetime import timedelta

import pytest

from keel.mesh import etcd
from keel.mesh.etcdstate import files, reservation_file
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.results.errors import Refused
from tests.flow.arranged import given
from tests.flow.etcd.form.form_kit import without_root
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours
world = given(without_root)


def reserve(world, name, *, by):
    host = world.host(name)
    with store.locked(host):
        return reservation_file.reserve(
            host, world.spec(name), world.loaded(name), world.loaded(by).key
        )


def test_a_member_with_an_unconfirmed_network_change_is_not_reserved(world):
    world.open_window("c", "b")
    with raises(Refused, "reserve-window"):
        reserve(world, "c", by="a")
    assert reservation_file.load(world.host("c")) is None


def test_a_member_with_a_wrong_clock_is_not_reserved(world):
    world.net.nodes["c"].clock.wrong_by = timedelta(seconds=2000)
    world.sync("c")
    with raises(Refused, "clock-off"):
        reserve(world, "c", by="a")
    assert reservation_file.load(world.host("c")) is None


def test_a_reservation_keeps_other_nodes_out_for_ten_minutes(world):
    world.trust("c", "b")
    reserve(world, "c", by="b")
    reserve(world, "c", by="b")  # the same node may renew it
    world.net.clock.sleep(599)
    with raises(Refused, "reserve-taken"):
        reserve(world, "c", by="a")
    world.net.clock.sleep(1)
    assert reserve(world, "c", by="a").by == world.loaded("a").key


def test_a_founder_that_is_reserved_for_another_node_makes_no_root(fresh):
    founder = fresh.node("a")
    founder.effects.crash_on = lambda effect: "roots" in effect
    assert founder.dies(lambda: fresh.create("a", has_key=False))
    founder.new_life()
    fresh.admit("b")
    fresh.trust("a", "b")
    reserve(fresh, "a", by="b")
    host = fresh.host("a")
    assert etcd.after_create(host, fresh.spec("a"), fresh.loaded("a")) == ()
    assert State(host).authority is None
    reservation_file.release(host, fresh.loaded("b").key)
    fresh.create("a", has_key=False)
    assert State(host).authority is not None


def test_a_member_without_etcd_gets_no_root(world):
    world.admit("d", mode="cloud")
    world.form("a")
    world.rest(*"abc")
    assert world.formed("abc")
    assert files.load_roots(world.host("d")) == ()
