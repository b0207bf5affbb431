"""When a standby is repaired. test_repair.py runs whole repairs."""

from dataclasses import replace

import pytest

from keel_postgresql.repair.policy import (
    Refusal,
    Room,
    Stall,
    Step,
    current_stall,
    keeps_old_data,
    next_step,
)

BEFORE = Stall(primary="2 noon", position=100, since=10)


@pytest.mark.parametrize(
    ("change", "since"),
    [
        pytest.param({}, 10, id="no progress"),
        pytest.param({"position": 101}, 50, id="a slow replay"),
        pytest.param({"position": 90}, 10, id="a server that keeps failing"),
        pytest.param({"primary": "3 noon"}, 50, id="a new primary"),
    ],
)
def test_only_time_without_progress_under_one_primary_counts(change, since):
    assert current_stall(BEFORE, replace(BEFORE, since=50, **change)).since == since


def test_the_archive_is_tried_before_a_copy():
    steps = [next_step(seconds, has_control_file=True) for seconds in (20, 40, 140)]
    assert steps == [Step.WAIT, Step.READ_ARCHIVE, Step.COPY]


def test_unusable_data_is_replaced_at_once():
    assert next_step(0, has_control_file=False) == Step.COPY


def decide(*, free=500, old_data=300, copies=0, can_link=True, is_redundant=False):
    room = Room(total=1000, free=free, old_data=old_data, new_data=300)
    return keeps_old_data(room, copies=copies, can_link=can_link, is_redundant=is_redundant)


def test_the_old_data_stays_only_if_commits_may_depend_on_it():
    assert decide()
    assert not decide(is_redundant=True)


@pytest.mark.parametrize("obstacle", [{"free": 310}, {"can_link": False}])
def test_the_old_data_is_given_up_only_beside_another_standby(obstacle):
    assert not decide(**obstacle, is_redundant=True)
    with pytest.raises(Refusal, match="no other standby"):
        decide(**obstacle)


def test_no_copy_begins_that_would_fill_the_disk():
    with pytest.raises(Refusal, match="no room"):
        decide(free=100, old_data=100, is_redundant=True)


def test_the_copies_have_an_end():
    with pytest.raises(Refusal, match="5 copies"):
        decide(copies=5, is_redundant=True)
