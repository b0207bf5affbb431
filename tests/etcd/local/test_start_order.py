"""Voters that lack a committed entry never run as a majority, and all other voters start."""

import random

import pytest

from keel.mesh.etcd.local.start_order import (
    TURN_SECONDS,
    AskLogEnd,
    Gap,
    LogReport,
    Turn,
    find_earlier,
    queued,
)
from keel.mesh.membership.majority import is_majority

SEEDS = range(60)
COMMIT = 100


def start_all(ends, order, chance):
    """Return the voters that may start. Voter 0 is the witness, and the others may be silent."""
    queue, started = (), set()
    for voter in order:
        gap = Gap(member_id=voter, end=ends[voter], commit=COMMIT)
        if gap.end < COMMIT:
            queue = queued(queue, Turn(gap=gap, asked_at=0.0))
        gaps = [turn.gap for turn in queue]
        earlier = tuple(gaps[: gaps.index(gap)]) if gap in gaps else ()
        witness = LogReport(commit=COMMIT, voters=tuple(range(len(ends))), earlier=earlier)
        reports = {
            one: LogReport(member_id=one, end=end, is_running=one in started)
            for one, end in enumerate(ends)
            if one != voter and chance.random() < 0.5
        }
        if not find_earlier(AskLogEnd(member_id=voter, end=ends[voter]), witness, reports):
            started.add(voter)
    return started


@pytest.mark.parametrize("seed", SEEDS)
def test_exactly_a_minority_of_the_voters_that_lack_an_entry_starts(seed):
    chance = random.Random(seed)
    count = chance.choice([3, 4, 5, 7])
    ends = [COMMIT, *(chance.choice([5, 50, 99, 100, 103]) for _ in range(count - 1))]
    order = chance.sample(range(1, count), count - 1)
    started = start_all(ends, order + chance.sample(order, len(order)), chance)
    behind = {voter for voter in order if ends[voter] < COMMIT}
    assert started >= set(order) - behind
    assert not is_majority(len(started & behind), of=count)
    assert started >= behind or is_majority(len(started & behind) + 1, of=count)


def earlier_for_voter_2(*, queue=(), report=None, voters=(0, 1, 2)):
    witness = LogReport(commit=COMMIT, voters=voters, earlier=queue)
    return find_earlier(AskLogEnd(member_id=2, end=50), witness, {1: report} if report else {})


QUEUE = (Gap(member_id=1, end=50, commit=COMMIT),)


def test_a_running_voter_counts_although_it_has_not_asked_the_witness():
    assert earlier_for_voter_2(report=LogReport(member_id=1, end=50, is_running=True)) == {1}


@pytest.mark.parametrize(
    "report",
    [
        LogReport(member_id=1, commit=COMMIT, end=COMMIT, is_running=True),
        LogReport(member_id=1, end=50, is_restored=True),
    ],
    ids=["has caught up", "may not start"],
)
def test_an_earlier_voter_stops_counting(report):
    assert earlier_for_voter_2(queue=QUEUE) == {1}
    assert not earlier_for_voter_2(queue=QUEUE, report=report)


@pytest.mark.parametrize("voters", [(0, 1, 3), (0, 2, 3)], ids=["this one", "the earlier one"])
def test_a_learner_completes_no_quorum(voters):
    assert not earlier_for_voter_2(queue=QUEUE, voters=voters)


def test_a_voter_that_was_behind_at_another_time_does_not_count():
    """Voter 1 lacked the entries 11 to 20, which voter 2 has."""
    assert not earlier_for_voter_2(queue=(Gap(member_id=1, end=10, commit=20),))


def test_a_voter_that_stops_asking_loses_its_turn():
    def turn(voter, at):
        return Turn(gap=Gap(member_id=voter, end=50, commit=COMMIT), asked_at=at)

    queue = queued(queued([turn(1, 0)], turn(2, 1)), turn(2, TURN_SECONDS - 1))
    assert queue == (turn(1, 0), turn(2, TURN_SECONDS - 1))
    assert queued(queue, turn(2, TURN_SECONDS)) == (turn(2, TURN_SECONDS),)


def earlier_for_voter_3(*, asked_end, later=()):
    """Voter 2 is silent. It has asked voter 1, but not the witness before voter 3 did."""
    first = Gap(member_id=1, end=50, commit=COMMIT)
    witness = LogReport(commit=COMMIT, voters=(0, 1, 2, 3), earlier=(first,), later=later)
    asked = LogReport(member_id=1, end=asked_end, earlier=(Gap(member_id=2, end=40, commit=30),))
    return find_earlier(AskLogEnd(member_id=3, end=50), witness, {1: asked})


def test_a_voter_counts_that_has_reached_only_another_member():
    assert earlier_for_voter_3(asked_end=50) == {1, 2}


def test_it_does_not_count_once_that_member_has_the_entries():
    assert not earlier_for_voter_3(asked_end=COMMIT)


def test_the_order_of_the_witness_comes_before_that_of_another_member():
    assert not earlier_for_voter_3(asked_end=50, later=(2,))


def test_a_voter_counts_that_has_asked_only_another_member_with_the_entries():
    def gap(voter):
        return (Gap(member_id=voter, end=50, commit=COMMIT),)

    witness = LogReport(commit=COMMIT, voters=tuple(range(5)), earlier=gap(3))
    other = LogReport(member_id=1, commit=COMMIT, end=COMMIT, earlier=gap(2))
    assert find_earlier(AskLogEnd(member_id=4, end=50), witness, {1: other}) == {2, 3}
