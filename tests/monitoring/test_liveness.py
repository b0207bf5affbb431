"""Deciding from samples of WireGuard's byte counters whether a member is up, suspect or down."""

import itertools

from hypothesis import given, strategies as st

from keel.mesh.monitoring.deciding.liveness import (
    DOWN_SECONDS,
    Liveness,
    PeerSample,
    Samples,
    judge,
    silent_at_most,
    silent_seconds,
    take,
)
from keel.values.types import Endpoint
from tests.cases import cases
from tests.wireguard.wgconf_kit import PUBLIC, make_device, make_key, make_state

KEY = make_key(1)


def _sample(previous, received, now, *, answered=False):
    device = make_device(make_state(1, received_bytes=received))
    return take(previous, device, now=now, answered=[KEY] if answered else [])


def _heard(after, before):
    return PeerSample(received_bytes=1, sampled_at=before, heard_after=after, heard_before=before)


@cases(
    "sample, now, answer, expected",
    {
        "no peer": (None, 100, False, Liveness.DOWN),
        "an answer is proof enough": (None, 100, True, Liveness.UP),
        "never": (PeerSample(received_bytes=0, sampled_at=99), 100, False, Liveness.DOWN),
        "heard, no answer": (_heard(99, 99), 100, False, Liveness.SUSPECT),
        "44 s": (_heard(56, 56), 100, False, Liveness.SUSPECT),
        "looked too rarely": (_heard(40, 100), 100, False, Liveness.SUSPECT),
        "45 s, no answer": (_heard(55, 55), 100, False, Liveness.DOWN),
    },
)
def test_a_member_is_up_suspect_or_down(sample, now, answer, expected):
    assert judge(sample, now=now, answered=answer) is expected


def test_the_silence_grows_while_the_counter_stays_the_same():
    samples = _sample(_sample(_sample(Samples(), 0, 10), 32, 20), 32, 50)
    assert samples.peers[KEY] == PeerSample(
        received_bytes=32, sampled_at=50, heard_after=10, heard_before=20, heard_at=PUBLIC
    )
    assert silent_seconds(samples.peers[KEY], now=51) == 31
    assert silent_at_most(samples.peers[KEY], now=51) == 41


def test_the_first_sample_does_not_date_the_last_packet():
    sample = _sample(Samples(), 500, 1000).peers[KEY]
    assert judge(sample, now=1000, answered=False) is Liveness.SUSPECT
    assert silent_at_most(sample, now=1000) is None


def test_a_recreated_interface_counts_from_zero():
    samples = _sample(Samples(), 500, 10)
    assert _sample(samples, 0, 20).peers[KEY].heard_before == 10
    assert _sample(samples, 32, 20).peers[KEY].heard_before == 20


def test_a_response_counts_as_a_packet_received_now():
    sample = _sample(Samples(), 0, 10, answered=True).peers[KEY]
    assert silent_seconds(sample, now=12) == silent_at_most(sample, now=12) == 2


def test_a_sample_keeps_the_endpoint_of_the_last_packet():
    there, moved = Endpoint.parse("192.0.2.1:1"), Endpoint.parse("192.0.2.2:2")
    seen = take(Samples(), make_device(make_state(1, endpoint=there, received_bytes=1)), now=10)
    silent = make_device(make_state(1, endpoint=moved, received_bytes=1))
    assert take(seen, silent, now=20).peers[KEY].heard_at == there
    heard = make_device(make_state(1, endpoint=moved, received_bytes=2))
    assert take(seen, heard, now=20).peers[KEY].heard_at == moved
    assert take(seen, silent, now=20, answered=[KEY]).peers[KEY].heard_at == moved


def test_samples_of_another_boot_are_forgotten():
    sample = _sample(_sample(Samples(), 100, 9000), 100, 5).peers[KEY]
    assert (sample.heard_after, sample.heard_before) == (0.0, 5)


def test_samples_of_missing_peers_and_of_a_missing_interface_are_dropped():
    samples = _sample(Samples(extra={"later": 1}), 1, 10)
    assert take(samples, make_device(), now=20).peers == {}
    assert take(samples, None, now=20) == Samples(extra={"later": 1})


GAPS = st.lists(st.floats(min_value=0.1, max_value=100), min_size=1, max_size=12)


@given(looks=GAPS, packets=GAPS)
def test_the_verdict_never_contradicts_the_packets_at_any_sampling_rate(looks, packets):
    arrivals = list(itertools.accumulate(packets))
    samples = _sample(Samples(), 0, 0.0)
    for now in itertools.accumulate(looks):
        got = [when for when in arrivals if when <= now]
        samples = _sample(samples, 32 * len(got), now)
        verdict = judge(samples.peers[KEY], now=now, answered=False)
        silence = now - got[-1] if got else float("inf")
        if silence < DOWN_SECONDS:
            assert verdict is not Liveness.DOWN
        assert verdict is not Liveness.UP
