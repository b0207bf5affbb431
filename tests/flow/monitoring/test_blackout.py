"""A power cut of all members is in the log and in a message. A restart is in neither."""

from datetime import datetime, timedelta

import pytest

from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.monitoring.outage_kit import events, messages, minutes
from tests.flow.monitoring.test_lost_quorum import three_with_alert_channels

pytestmark = pytest.mark.simulated_hours
world = given(three_with_alert_channels)
ALL_DOWN = "a, b and c were down at the same time"


def power_cut(world, names, seconds):
    """The boots are not parallel, and a voter's boot waits a minute for another member."""
    for name in names:
        world.net.nodes[name].power_off()
    minutes(world, seconds // 60)
    for name in names:
        world.boot(name)
    world.settle()


def outages(world, at="b"):
    timeline = document(world, at, "mesh log")[1]["timeline"]
    return [line for line in timeline if line["end"] != line["begin"]]


def test_a_power_cut_of_all_members_is_one_line_and_one_message(world):
    began = world.net.clock.now()
    power_cut(world, "abc", 240)
    minutes(world, 11)
    (line,) = outages(world)
    assert line["text"] == ALL_DOWN
    assert abs(datetime.fromisoformat(line["begin"]) - began) <= timedelta(seconds=65)
    assert abs(datetime.fromisoformat(line["end"]) - began).seconds in range(239, 250)
    for name in "abc":
        (message,) = messages(world, name)
        assert [(one["event"], one["code"]) for one in message["alerts"]] == [
            ("closed", "mesh-down")
        ]
        assert "(mesh-down). It lasted from" in message["text"]


def test_a_reboot_of_all_members_is_no_outage(world):
    power_cut(world, "abc", 0)
    minutes(world, 6)
    assert (outages(world), [events(world, name) for name in "abc"]) == ([], [[]] * 3)


def test_an_outage_that_a_member_has_seen_gets_no_second_line_and_no_second_message(world):
    power_cut(world, "bc", 240)
    minutes(world, 17)
    (line,) = outages(world)
    assert line["text"].startswith("b and c were down; etcd had no quorum")
    assert [events(world, name) for name in "bc"] == [[], []]
    assert not world.host("c").paths.downtime.exists()


def test_a_member_that_does_not_return_does_not_hide_the_power_cut(world):
    world.net.nodes["c"].power_off()
    power_cut(world, "ab", 240)
    minutes(world, 8)
    assert "mesh-down" not in str(messages(world, "a"))  # c may be running behind a dead router.
    minutes(world, 10)
    assert "a and b were down at the same time" in [line["text"] for line in outages(world)]
    assert "mesh-down" in str(messages(world, "a"))
