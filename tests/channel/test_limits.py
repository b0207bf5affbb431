"""Token buckets, and the rates of the server."""

from keel.mesh.channel.limits import SOURCE_RATE, STARTS_PASS, TOTAL_RATE, Buckets, Rate

RATE = Rate(per_second=2.0, burst=3)


def test_a_burst_is_allowed_and_then_the_average_rate_applies():
    buckets = Buckets(RATE)
    assert [buckets.take("a", 0.0) for _ in range(4)] == [True, True, True, False]
    assert [buckets.take("a", 0.5) for _ in range(2)] == [True, False]
    assert [buckets.take("a", 60.0) for _ in range(4)] == [True, True, True, False]


def test_four_members_that_flood_leave_room_for_the_others():
    """The mesh has nine members. Each may send the dozens of requests of a bootstrap at once."""
    bootstrap = 36
    flood = 4 * SOURCE_RATE.burst
    assert bootstrap <= SOURCE_RATE.burst
    assert flood + bootstrap <= TOTAL_RATE.burst
    assert 5 * SOURCE_RATE.per_second <= TOTAL_RATE.per_second


def test_the_rate_for_requests_that_start_a_pass_matches_the_fast_timer():
    seconds = 5.0
    assert 1.0 <= STARTS_PASS.rate.per_second * seconds < 2.0
