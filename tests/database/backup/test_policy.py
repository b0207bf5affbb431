"""Which backup is due, which backups are kept, and what a restore follows."""

from dataclasses import replace

import pytest

from keel_postgresql.backup import policy
from keel_postgresql.backup.backups import has_work
from keel_postgresql.backup.state import Known
from keel_postgresql.host import DAY, HOUR, Failure
from tests.database.backup.samples_kit import (
    FAILOVER,
    NOW,
    RESTORE,
    SECOND_TIMELINE,
    at,
    backup,
)


def test_the_needed_log_changes_its_timeline_in_the_segment_of_the_fork():
    history = policy.parse_history(f"1\t1/1000A0\t{FAILOVER}\n\n")
    assert list(policy.needed_files(backup(), SECOND_TIMELINE, history)) == [
        "00000002.history",
        "000000010000000000000FFE",
        "000000010000000000000FFF",
        "000000010000000100000000",
        "000000020000000100000001",
    ]


@pytest.mark.parametrize(
    ("end", "reason", "target", "timeline"),
    [
        ("1/0", FAILOVER, at(NOW), 2),
        ("1/0", RESTORE, at(NOW), 1),
        ("1/0", RESTORE, None, 2),
        ("0/FFE000A0", FAILOVER, None, 1),
    ],
)
def test_a_restore_follows_the_timeline_that_was_live(end, reason, target, timeline):
    histories = {2: policy.parse_history(f"1\t{end}\t{reason}\n")}
    assert policy.choose_timeline(backup(), histories, target) == timeline


@pytest.mark.parametrize(
    ("texts", "for_a_time", "for_the_newest_state"),
    [
        pytest.param([], False, False, id="no failover"),
        pytest.param([f"1\t1/0\t{FAILOVER}"], False, False, id="a later failover"),
        pytest.param([f"1\t0/A\t{FAILOVER}"], True, True, id="a deposed primary"),
        pytest.param([f"1\t0/A\t{RESTORE}"], False, True, id="back in time"),
        pytest.param(
            [f"1\t0/A\t{RESTORE}", f"1\t0/A\t{RESTORE}\n2\t0/B\t{FAILOVER}"],
            False,
            True,
            id="back in time, and a failover",
        ),
        pytest.param(
            [f"1\t0/A\t{FAILOVER}", f"1\t0/9\t{RESTORE}"],
            True,
            True,
            id="a deposed primary, and back in time",
        ),
    ],
)
def test_a_backup_outside_the_history_is_abandoned(texts, for_a_time, for_the_newest_state):
    histories = dict(enumerate(map(policy.parse_history, texts), start=2))
    assert policy.is_abandoned(backup(), histories, at(NOW)) == for_a_time
    assert policy.is_abandoned(backup(), histories, None) == for_the_newest_state


def test_a_restore_starts_from_a_backup_that_has_ended_before_its_target():
    old, new = backup(NOW - DAY), backup(NOW - HOUR)
    assert policy.choose_backup([old, new], at(new.stop + 0.5)) == old
    assert policy.choose_backup([old, new], at(new.stop + 1)) == new
    with pytest.raises(Failure, match="earliest time is 2027-01-14T08:00:11Z"):
        policy.choose_backup([old, new], at(old.stop))


def test_a_full_backup_is_made_once_a_week():
    assert policy.next_type([], NOW) == "full"
    assert policy.next_type([backup(NOW - 6 * DAY)], NOW) == "diff"
    assert policy.next_type([backup(NOW - 7 * DAY), backup(label="1F_2D")], NOW) == "full"


def test_a_pass_asks_the_repository_only_with_a_reason():
    known = Known(read_at=NOW, newest_start=NOW - DAY + 60, compared_timeline="00000002")
    assert not has_work(known, SECOND_TIMELINE, 0, NOW)
    assert has_work(known, SECOND_TIMELINE, 0, NOW + 60)
    assert has_work(known, SECOND_TIMELINE, NOW - 1, NOW)
    assert has_work(known, "000000030000000100000002", 0, NOW)


def test_a_restore_reports_the_log_that_it_has_not_reached():
    assert not policy.ends_early(2, "000000030000000100000002", SECOND_TIMELINE)
    assert policy.ends_early(2, "000000030000000100000001", SECOND_TIMELINE)
    assert policy.ends_early(1, "000000030000000100000009", SECOND_TIMELINE)


def daily_backups(days):
    return [backup(NOW + day * DAY, "1D" if day % 7 else "1F") for day in range(days)]


@pytest.mark.parametrize("days", range(15, 40))
def test_exactly_the_full_backups_of_the_promised_days_are_kept(days):
    backups = daily_backups(days)
    oldest = [one for one in backups if one.is_full][-policy.full_backups_to_keep(backups, 14)]
    assert 14 * DAY <= backups[-1].stop - oldest.stop < 21 * DAY


def test_a_clock_that_is_a_year_ahead_costs_at_most_two_days():
    assert policy.full_backups_to_keep([*daily_backups(17), backup(NOW + 365 * DAY)], 14) == 4


def test_the_promised_days_do_not_rest_on_a_damaged_backup():
    backups = daily_backups(22)
    backups[7] = replace(backups[7], has_damaged_pages=True)
    assert policy.full_backups_to_keep(backups, 14) == 4
