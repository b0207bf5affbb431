"""The status of a member that is slow, or whose link has only just been repaired."""

from datetime import timedelta

import pytest

from keel.values.record_types import replace
from tests.flow.arranged import given
from tests.flow.held import status_json, warned
from tests.flow.monitoring.status_kit import formed
from tests.flow.network.pending_change_kit import three_members
from tests.flow.world import World


def three_voters(scratch):
    world = World(scratch)
    formed(world)
    return world


three = given(three_members)
cluster = given(three_voters)


def answers_after(world, one, other, seconds):
    world.net.delay(one, other, seconds / 2)


def states(world):
    return {one["name"]: one["state"] for one in status_json(world.host("a"))["members"]}


def test_a_member_that_needs_20_seconds_to_respond_is_up(three):
    answers_after(three, "a", "c", 20)
    assert states(three) == {"b": "up", "c": "up"}
    assert warned(three) == []


def test_a_member_whose_link_heals_during_the_ping_is_up(three):
    """The first connection has timed out, as it does behind a firewall."""
    three.net.partition("ab", "c")
    three.net.clock.sleep(60)
    three.net.clock.after(0.0, three.net.heal)
    assert warned(three) == []


def test_a_member_that_needs_longer_than_any_request_is_suspect(three):
    answers_after(three, "a", "c", 100)
    assert [warning["code"] for warning in warned(three)] == ["member-suspect"]


def test_the_wait_for_a_slow_member_does_not_hide_the_clock_of_another_member(three):
    answers_after(three, "a", "c", 100)
    three.net.nodes["b"].clock.wrong_by = timedelta(seconds=80)
    assert "clock-off" in [warning["code"] for warning in warned(three)]


class SlowReads:
    """An etcd that reports its status at once, but needs some seconds for a linearizable read."""

    def __init__(self, etcd, seconds):
        self._etcd = etcd
        self._seconds = seconds

    def look(self, *, timeout_seconds):
        found = self._etcd.look(timeout_seconds=timeout_seconds)
        return found if timeout_seconds >= self._seconds else replace(found, members=None)

    def __getattr__(self, name):
        return getattr(self._etcd, name)


@pytest.mark.parametrize(("seconds", "is_lost"), [(12, False), (100, True)])
def test_a_read_that_takes_12_seconds_is_no_lost_quorum(cluster, seconds, is_lost):
    host = cluster.host("a")
    slow = replace(host, etcd_at=lambda address: SlowReads(host.etcd_at(address), seconds))
    codes = [warning["code"] for warning in status_json(slow)["warnings"]]
    assert ("etcd-no-quorum" in codes) is is_lost
