"""The status of a member that is slow, or whose link has only just been repaired."""

from datetime import timedelta

from tests.flow.arranged import given
from tests.flow.held import status_json, warned
from tests.flow.network.pending_change_kit import three_members

three = given(three_members)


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
