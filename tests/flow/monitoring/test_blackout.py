"""A power cut of all members is in the log and in a message. A restart is in neither."""

from datetime import datetime, timedelta

import pytest

from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.monitoring.outage_kit import events, messages, minutes, two_at_home

pytestmark = pytest.mark.lives
world = given(two_at_home)
ALL_DOWN = "a, b, c and d were down at the same time"


def power_cut(world, names, seconds):
    for name in names:
        world.net.nodes[name].power_off()
    minutes(world, seconds / 60)
    for name in names:
        world.boot(name)
    world.settle()


def outages(world, at="b"):
    timeline = document(world, at, "mesh log")[1]["timeline"]
    return [line for line in timeline if line["end"] != line["begin"]]


def test_a_power_cut_of_all_members_is_one_line_and_one_message(world):
    began = world.net.clock.now()
    power_cut(world, "abcd", 240)
    minutes(world, 11)
    (line,) = outages(world)
    assert line["text"] == ALL_DOWN
    assert abs(datetime.fromisoformat(line["begin"]) - began) <= timedelta(seconds=65)
    assert abs(datetime.fromisoformat(line["end"]) - began).seconds in range(239, 250)
    for name in "abcd":
        (message,) = messages(world, name)
        assert [(one["event"], one["code"]) for one in message["alerts"]] == [
            ("closed", "mesh-down")
        ]
        assert "not running on a, b, c and d (mesh-down). It lasted from" in message["text"]


def test_a_reboot_of_all_members_is_no_outage(world):
    power_cut(world, "abcd", 60)
    minutes(world, 6)
    assert (outages(world), [events(world, name) for name in "abcd"]) == ([], [[]] * 4)


def test_members_that_the_others_have_missed_get_no_second_line_and_send_nothing(world):
    power_cut(world, "cd", 240)
    minutes(world, 17)
    assert [line["text"] for line in outages(world)] == [
        "the site of c and d was offline; etcd kept serving"
    ]
    assert [events(world, name) for name in "cd"] == [[], []]
    assert not world.host("c").paths.downtime.exists()


def test_a_member_that_does_not_return_does_not_hide_the_power_cut(world):
    world.net.nodes["d"].power_off()
    power_cut(world, "abc", 240)
    minutes(world, 8)
    assert "a, b and c were down at the same time" in [line["text"] for line in outages(world)]
    assert "mesh-down" in str(messages(world, "a"))
