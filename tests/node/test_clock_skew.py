"""Whether most members contradict this node's clock."""

from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from keel.mesh.node import clock_skew
from keel.mesh.node.clock_skew import HighestTime, Offsets, ahead_by, vouched

NOW = datetime(2026, 5, 4, 3, 2, 1, tzinfo=UTC)
BUILT = datetime(2026, 1, 1, tzinfo=UTC)
judge = partial(clock_skew.judge, earliest=BUILT)


def offsets(*ahead):
    return Offsets(ahead=ahead, now=NOW, monotonic=1000.0)


def is_off(offsets, *, now, monotonic):
    """Judge the clock, with a highest seen time that does not contradict it."""
    return judge(offsets, HighestTime(time=now), now=now, monotonic=monotonic).off


@pytest.mark.parametrize(
    ("ahead", "off"),
    [
        ((), False),
        ((0.0, 0.0), False),
        ((299.9, 299.9), False),
        ((300.0, 300.0), True),
        ((-300.0, -900.0), True),
        ((600.0,), True),
        ((600.0, 0.0), False),
        ((600.0, 0.0, 0.0), False),
        ((600.0, -600.0, 0.0), True),
    ],
)
def test_the_majority_of_the_responding_members_decides(ahead, off):
    assert is_off(offsets(*ahead), now=NOW, monotonic=1000.0) is off


def test_without_readings_the_clock_is_trusted():
    assert not is_off(None, now=NOW, monotonic=1000.0)


@pytest.mark.parametrize(
    ("ahead", "jump", "off"),
    [(600.0, 600.0, False), (600.0, 0.0, True), (0.0, 400.0, True), (0.0, -400.0, True)],
    ids=["set right since", "left wrong", "set ahead since", "set back since"],
)
def test_a_clock_that_was_set_after_the_readings_is_judged_by_its_new_time(ahead, jump, off):
    later = NOW + timedelta(seconds=30 + jump)
    assert is_off(offsets(ahead), now=later, monotonic=1030.0) is off


def test_a_time_before_keel_was_built_is_wrong_even_if_members_agree():
    agreed = Offsets(ahead=(0.0, 0.0), now=BUILT - SECOND, monotonic=1000.0)
    assert "2026-01-01T00:00:00Z" in judge(agreed, None, now=BUILT - SECOND, monotonic=1000.0).why
    assert is_off(agreed, now=BUILT - SECOND, monotonic=1000.0)
    assert not is_off(agreed, now=BUILT, monotonic=1001.0)


def test_readings_from_another_boot_are_ignored():
    assert not is_off(offsets(600.0), now=NOW, monotonic=3.0)


@pytest.mark.parametrize(
    ("theirs", "seconds"), [(-5, -5.0), (0, 0.0), (1, 0.0), (2, 0.0), (7, 5.0)]
)
def test_the_round_trip_time_does_not_count_as_a_clock_difference(theirs, seconds):
    received = NOW + timedelta(seconds=2)
    assert ahead_by(NOW + timedelta(seconds=theirs), NOW, received).total_seconds() == seconds


SECOND = timedelta(seconds=1)


@pytest.mark.parametrize(
    ("others", "off"),
    [(None, True), (offsets(600.0), True), (offsets(0.0), False), (offsets(), False)],
    ids=["alone", "contradicted", "agreed", "nobody answered in this boot"],
)
def test_the_highest_time_seen_counts_only_without_readings_from_members(others, off):
    found = judge(others, HighestTime(time=NOW + SECOND), now=NOW, monotonic=1000.0)
    assert (found.off, "which was confirmed earlier" in found.why) == (off, others is None)


@pytest.mark.parametrize(
    ("others", "ntp", "kept"),
    [
        (offsets(0.0), False, True),
        (offsets(600.0), True, False),
        (None, True, True),
        (None, False, False),
    ],
    ids=["most members", "against them", "NTP", "nobody"],
)
def test_a_time_is_stored_only_if_members_or_ntp_confirm_it(others, ntp, kept):
    assert vouched(judge(others, None, now=NOW, monotonic=1000.0), ntp=ntp) is kept
