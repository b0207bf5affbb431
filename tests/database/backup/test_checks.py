"""The judgments of the backups' checks."""

import pytest

from keel_postgresql.backup import checks
from keel_postgresql.backup.backups import has_work
from keel_postgresql.backup.state import Known
from keel_postgresql.host import DAY, HOUR
from keel_postgresql.plugin import CRITICAL, OK, UNKNOWN, WARNING, Problem
from tests.database.backup.samples_kit import NOW, PUSH, SECOND_TIMELINE


def state_of(judge, *facts):
    try:
        judge(*facts)
    except Problem as problem:
        return problem.state
    return OK


@pytest.mark.parametrize(
    ("start", "state"),
    [(0, CRITICAL), (NOW - DAY, OK), (NOW - 2 * DAY, WARNING), (NOW - 4 * DAY, CRITICAL)],
)
def test_an_old_or_missing_backup_fails_its_check(start, state):
    assert state_of(checks.judge_age, Known(newest_start=start), NOW) == state


def test_only_a_later_backup_closes_a_gap():
    for start, state in ((NOW, CRITICAL), (NOW + 1, OK)):
        known = Known(newest_start=start, compared_timeline="00000002")
        assert state_of(checks.judge_gap, known, SECOND_TIMELINE, NOW + 0.5) == state


def test_a_former_primary_leaves_its_gap_to_the_new_one():
    known = Known(read_at=NOW, newest_start=NOW - HOUR)
    assert state_of(checks.judge_gap, known, None, NOW) == OK
    assert not has_work(known, None, NOW, NOW)


def test_a_test_restore_that_does_not_run_fails_its_check():
    last = {"state": OK, "time": NOW, "text": "Restored."}
    assert state_of(checks.judge_test, last, 7, 0, NOW + 7 * DAY) == OK
    assert state_of(checks.judge_test, last, 7, 0, NOW + 9 * DAY) == WARNING
    assert state_of(checks.judge_test, {}, 7, NOW, NOW + 2 * DAY) == WARNING
    assert state_of(checks.judge_test, {}, 0, NOW, NOW + 2 * DAY) == OK


def test_a_backup_from_the_future_fails_its_check():
    assert state_of(checks.judge_age, Known(newest_start=NOW + DAY), NOW) == CRITICAL


def test_a_new_primary_denies_a_gap_only_after_the_comparison():
    for compared, state in (("00000001", UNKNOWN), ("00000002", OK)):
        known = Known(newest_start=NOW, compared_timeline=compared)
        assert state_of(checks.judge_gap, known, SECOND_TIMELINE, 0) == state


def test_an_empty_queue_counts_only_with_the_repository_s_command():
    assert state_of(checks.judge_queue, PUSH, {}, "", NOW) == OK
    assert state_of(checks.judge_queue, "/bin/true", {}, "", NOW) == CRITICAL


def test_a_timeline_that_was_used_twice_needs_a_new_path():
    error = "WAL file 'x' already exists in the repo1 archive with a different checksum."
    with pytest.raises(Problem, match="new path") as raised:
        checks.judge_queue(PUSH, {SECOND_TIMELINE: NOW}, error, NOW)
    assert raised.value.state == CRITICAL
