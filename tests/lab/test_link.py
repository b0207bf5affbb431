from netns.network.link import Counters, Pair, Shaper
from netns.network.topology import Quality, names, parse_quality

A, B, C = names(3)
AB: Pair = (A, B)
BA: Pair = (B, A)
BAD = parse_quality("125ms,12.5ms,1%")


def make_shaper(quality, *, seed=1, pair=AB):
    shaper = Shaper(seed)
    shaper.shape(pair, quality)
    return shaper


def arrivals_ms(shaper, count, pair=AB):
    """Return the arrival time of each of `count` packets sent at 0, or None for a lost packet."""
    times: list[float | None] = []
    for number in range(count):
        shaper.offer(pair, b"%d" % number, 0.0)
        wait = shaper.wait_seconds(0.0)
        times.append(None if wait is None else wait * 1000)
        shaper.due(float("inf"))
    return times


def test_packets_with_equal_arrival_times_stay_in_order():
    shaper = make_shaper(Quality(delay_ms=10))
    for number in range(100):
        shaper.offer(AB, bytes([number]), 0.0)
    assert [packet[0] for _, packet in shaper.due(1.0)] == list(range(100))


def test_packets_leave_in_order_of_time_across_pairs():
    shaper = make_shaper(Quality(delay_ms=50))
    shaper.shape((C, B), Quality(delay_ms=10))
    shaper.offer(AB, b"slow", 0.0)
    shaper.offer((C, B), b"fast", 0.0)
    assert shaper.due(1.0) == [(B, b"fast"), (B, b"slow")]


def test_every_packet_is_counted_exactly_once():
    shaper = make_shaper(Quality(loss_percent=50, mtu=100))
    for size in [10] * 1000 + [101] * 7:
        shaper.offer(AB, bytes(size), 0.0)
    shaper.shape(AB, Quality(cut=True))
    for _ in range(3):
        shaper.offer(AB, b"x", 0.0)
    counts = shaper.counters[AB]
    carried = counts.carried
    assert counts == Counters(
        carried=carried, carried_bytes=10 * carried, lost=1000 - carried, cut=3, too_big=7
    )
    assert 400 < carried < 600


def test_a_rate_spaces_the_packets_and_a_full_buffer_drops_them():
    shaper = make_shaper(Quality(delay_ms=10, rate=16_000))
    for _ in range(10):
        shaper.offer(AB, bytes(1000), 0.0)
    assert [len(shaper.due(now)) for now in (0.07, 0.08, 0.14, 0.25, 1.0)] == [0, 1, 1, 1, 1]
    assert shaper.counters[AB].lost == 6
    shaper.offer(AB, bytes(1000), 1.0)
    assert [len(shaper.due(now)) for now in (1.07, 1.08)] == [0, 1]


def test_the_seed_determines_delays_and_losses():
    first = arrivals_ms(make_shaper(BAD), 500)
    assert arrivals_ms(make_shaper(BAD), 500) == first
    assert arrivals_ms(make_shaper(BAD), 500) != arrivals_ms(make_shaper(BAD, seed=2), 500)


def test_traffic_in_one_direction_does_not_affect_another_direction():
    disturbed = make_shaper(BAD)
    disturbed.shape(BA, BAD)
    arrivals_ms(disturbed, 100, BA)
    assert arrivals_ms(disturbed, 500) == arrivals_ms(make_shaper(BAD), 500)
