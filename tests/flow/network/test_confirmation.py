"""Who witnesses a change to the network, and what holds once its time is over."""

from datetime import timedelta

import pytest

from keel.mesh.node import store
from keel.mesh.node.pending_change import WINDOW_SECONDS
from keel.results.errors import Refused
from tests.flow.arranged import given
from tests.flow.network.pending_change_kit import open_removal, open_reset, seen, three_members
from tests.raises import raises

world = given(three_members)


def test_a_member_is_no_witness_of_its_own_removal(world):
    open_removal(world)
    assert store.load_pending_change(world.host("a")).witnesses == (world.loaded("c").key,)


def test_a_late_confirmation_is_refused(world):
    before = seen(world, "a")
    open_removal(world)
    world.net.clock.sleep(WINDOW_SECONDS + 1)
    with raises(Refused, "window-none"):
        world.confirm("a")
    assert seen(world, "a") == before


@pytest.mark.parametrize("days", [-400, 400])
def test_a_change_that_was_confirmed_under_a_wrong_clock_survives_a_reboot(world, days):
    node = world.net.nodes["a"]
    open_reset(world)
    changed = seen(world, "a")
    node.clock.wrong_by = timedelta(days=days)
    assert world.confirm("a").changed
    node.clock.wrong_by = timedelta()
    world.net.clock.sleep(WINDOW_SECONDS + 1)
    node.power_off()
    world.boot("a")
    assert seen(world, "a") == changed


def test_a_node_that_was_removed_before_it_confirms_signs_no_removal(world):
    open_removal(world)
    host = world.host("a")
    with store.locked_node(host) as node:
        store.sign_removal(host, node, node.key)
    before = world.loaded("a").roster
    removed = world.confirm("a").value
    assert not removed.counts
    assert world.loaded("a").roster == before
