"""The judgement of the clock with damaged files, and with a member that refuses all messages."""

from datetime import timedelta

import pytest

from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.observing import status
from keel.mesh.node import clock_check
from keel.results.errors import Refused
from tests.flow.arranged import given
from tests.flow.network.pending_change_kit import three_members
from tests.raises import raises

WRONG = timedelta(minutes=10)

world = given(three_members)


def test_damaged_offsets_count_as_none(world):
    host = world.host("b")
    world.net.nodes["b"].clock.wrong_by = WRONG
    world.sync("b")
    assert clock_check.clock_is_off(host)
    host.paths.clocks.write_bytes(b"{")
    assert clock_check.judge_clock(host).heard == 0


def test_a_damaged_highest_time_stops_signing_while_no_member_was_heard(world):
    host = world.host("b")
    host.paths.clock.write_bytes(b"")
    assert not clock_check.clock_is_off(host)
    host.paths.clocks.unlink()
    with raises(Refused, "clock-off"):
        world.invite("b")
    clock_check.accept_clock(host)
    assert world.invite("b")


@pytest.mark.parametrize("wrong_by", [WRONG, -WRONG], ids=["ahead", "behind"])
def test_a_member_that_refuses_the_ping_as_stale_is_up_and_shows_its_clock(world, wrong_by):
    world.net.nodes["c"].clock.wrong_by = wrong_by
    _, c = status.collect(world.host("a"), world.spec("a")).members
    assert (c.member.name, c.state, c.clock_offset) == ("c", Liveness.UP, wrong_by)
