"""The simulation behind `netns/bench scale` runs on today's code."""

from tests import scale


def test_every_simulated_member_answers():
    wall, _ = scale.status_seconds(3)
    assert wall >= 2 * scale.TRIP_SECONDS
