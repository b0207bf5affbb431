"""The decisions of keel-postgresql-backup. The scenario postgresql_backup runs the program."""

import sys
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).parents[2] / "ansible/roles/postgresql_backup/files"))

from pgbackup import checks, policy, restore, settings, times, transfer
from pgbackup.backups import Known, has_work
from pgbackup.checks import CRITICAL, OK, UNKNOWN, WARNING
from pgbackup.host import DAY, HOUR, Backup, Failure

NOW = 1_800_000_000
FAILOVER = "no recovery target specified"
RESTORE = "before 2027-01-15 07:00:00+00"
SECOND_TIMELINE = "000000020000000100000002"
PUSH = "/usr/local/lib/keel-postgresql-backup/pgbackrest-push %p 4096"
VARIABLES = {
    "repository": "sftp://me@[2001:db8::1]:23/srv/keel/",
    "passphrase": "a #=;'\"\\$b\n",
    "ssh_key": "private",
    "host_keys": "# store:23 SSH-2.0\nstore ssh-ed25519 AAAAC3",
    "s3_key": "id",
    "s3_secret": "hidden",
    "s3_region": "north",
    "keep_days": 14,
    "queue_mb": "4096",
    "archive_seconds": 30,
    "test_days": 7,
    "verify_days": 7,
    "options": {},
}


def backup(start=NOW - HOUR, label="1F"):
    return Backup(
        label=label,
        start=start,
        stop=start + 10,
        first_segment="000000010000000000000FFE",
        last_position="0/FFE00100",
        size=1,
    )


def at(moment):
    return datetime.fromtimestamp(moment, UTC)


def rendered(**changes):
    files = settings.render(VARIABLES | changes, Path("/etc"))
    return {path.name: text for path, text in files.items()}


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


@pytest.mark.parametrize(
    "text",
    [
        "2027-01-15T08:00:00Z",
        "2027-01-15 13:30+05:30",
        "2027-01-15 08:00:00 UTC",
        "2027-01-15 09:00:00.000 CET",
        "2027-01-15T08:00:00Z ",
        "2027-01-15 05:00:00 -03",
        "20270115T080000Z",
        "2027-01-15T10+02:00",
    ],
)
def test_a_time_may_have_any_zone(text):
    assert str(times.parse_time(text, NOW)) == "2027-01-15 08:00:00+00:00"


@pytest.mark.parametrize(
    "text",
    [
        "",
        "2027-01-15",
        "2027-01-15T07:00",
        "2027-01-15T08:01Z",
        "x",
        "2026-03-01_14-05",
        "2026-03-01T14.05+02:00",
        "2026-03-01T14:05.5Z",
        "2026-03-01_14-05-00",
        "2026-03-01 14:05 CST",
        "2026-03-01 14:05 XYZ",
    ],
)
def test_a_time_without_a_zone_or_in_the_future_is_refused(text):
    with pytest.raises(Failure, match="zone"):
        times.parse_time(text, NOW)


def test_a_time_that_utc_cannot_express_is_refused():
    with pytest.raises(Failure, match="check the year"):
        times.parse_time("0001-01-01T00:00+02:00", NOW)


def test_the_repeated_hour_in_autumn_is_told_apart_by_the_name_of_its_zone():
    hours = [times.parse_time(f"2026-10-25 02:30 {zone}", NOW).hour for zone in ("CEST", "CET")]
    assert hours == [0, 1]


def test_a_failed_restore_blames_the_backup_only_with_evidence():
    assert "damaged" not in restore.with_hint("sftp error [4] failure.", "copy", backup())
    text = restore.with_hint("zst error: [-10] Unknown frame descriptor.", "copy", backup())
    assert "The backup 1F or its log is damaged. Hint: give a time before" in text
    assert restore.with_hint(text, restore.TEST, backup()) == text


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


@pytest.mark.parametrize(
    ("start", "state"),
    [(0, CRITICAL), (NOW - DAY, OK), (NOW - 2 * DAY, WARNING), (NOW - 4 * DAY, CRITICAL)],
)
def test_an_old_or_missing_backup_fails_its_check(start, state):
    assert checks.judge_age(Known(newest_start=start), NOW)[0] == state


def test_only_a_later_backup_closes_a_gap():
    for start, state in ((NOW, CRITICAL), (NOW + 1, OK)):
        known = Known(newest_start=start, compared_timeline="00000002")
        assert checks.judge_gap(known, SECOND_TIMELINE, NOW + 0.5)[0] == state


def test_a_former_primary_leaves_its_gap_to_the_new_one():
    known = Known(read_at=NOW, newest_start=NOW - HOUR)
    assert checks.judge_gap(known, None, NOW)[0] == OK
    assert not has_work(known, None, NOW, NOW)


def test_a_test_restore_that_does_not_run_fails_its_check():
    last = {"state": OK, "time": NOW, "text": "Restored."}
    assert checks.judge_test(last, 7, 0, NOW + 7 * DAY)[0] == OK
    assert checks.judge_test(last, 7, 0, NOW + 9 * DAY)[0] == WARNING
    assert checks.judge_test({}, 7, NOW, NOW + 2 * DAY)[0] == WARNING
    assert checks.judge_test({}, 0, NOW, NOW + 2 * DAY)[0] == OK


def test_the_configuration_keeps_odd_characters_and_pins_the_server():
    files = rendered()
    assert "\nrepo1-cipher-pass=a #=;'\"\\$b\nrepo1" in files["pgbackrest.conf"]
    assert files["known_hosts"] == "[2001:db8::1]:23 ssh-ed25519 AAAAC3\n"


def test_an_s3_url_names_the_endpoint_the_bucket_and_the_path():
    lines = rendered(repository="s3://store:9000/pail/a/b")["pgbackrest.conf"].splitlines()
    assert {"repo1-s3-endpoint=store:9000", "repo1-s3-bucket=pail", "repo1-path=/a/b"} < set(lines)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("repository", "sftp://me:hidden@store/keel"),
        ("repository", "sftp://me@store:hidden"),
        ("repository", "s3://bucket"),
        ("repository", "backups"),
        ("passphrase", ""),
        ("passphrase", 1234),
        ("passphrase", "hidden "),
        ("passphrase", "hidden\nrepo1-path=/"),
        ("host_keys", "SHA256:abc"),
        ("keep_days", 0),
        ("archive_seconds", "5min"),
        ("queue_mb", "4GB"),
        ("options", {"archive-push-queue-max": "1GB"}),
        ("options", {"a": "hidden\nb"}),
    ],
)
def test_a_refusal_names_the_variable_and_not_its_value(name, value):
    with pytest.raises(Failure, match=f"postgresql_backup_{name}") as refusal:
        rendered(**{name: value})
    assert "hidden" not in str(refusal.value)


def test_a_restore_deletes_only_the_remains_of_a_copy(tmp_path):
    restore.require_own(tmp_path / "missing")
    (tmp_path / "data").mkdir()
    (tmp_path / "log").touch()
    restore.require_own(tmp_path)
    (tmp_path / "PG_VERSION").touch()
    with pytest.raises(Failure, match="no restore has put there"):
        restore.require_own(tmp_path)


def test_a_restore_reports_the_log_that_it_has_not_reached():
    assert not policy.ends_early(2, "000000030000000100000002", SECOND_TIMELINE)
    assert policy.ends_early(2, "000000030000000100000001", SECOND_TIMELINE)
    assert policy.ends_early(1, "000000030000000100000009", SECOND_TIMELINE)


def test_a_backup_from_the_future_fails_its_check():
    assert checks.judge_age(Known(newest_start=NOW + DAY), NOW)[0] == CRITICAL


def test_a_new_primary_denies_a_gap_only_after_the_comparison():
    for compared, state in (("00000001", UNKNOWN), ("00000002", OK)):
        known = Known(newest_start=NOW, compared_timeline=compared)
        assert checks.judge_gap(known, SECOND_TIMELINE, 0)[0] == state


def test_an_empty_queue_counts_only_with_the_repository_s_command():
    assert checks.judge_queue(PUSH, {}, "", NOW)[0] == OK
    assert checks.judge_queue("/bin/true", {}, "", NOW)[0] == CRITICAL


def test_a_timeline_that_was_used_twice_needs_a_new_path():
    error = "WAL file 'x' already exists in the repo1 archive with a different checksum."
    state, text = checks.judge_queue(PUSH, {SECOND_TIMELINE: NOW}, error, NOW)
    assert state == CRITICAL
    assert "new path" in text


def test_only_a_directory_needs_a_mount():
    assert settings.local_path(rendered(repository="/mnt/a=b")["pgbackrest.conf"]) == "/mnt/a=b"
    assert settings.local_path(rendered()["pgbackrest.conf"]) == ""


def test_the_word_no_is_answered_with_the_word_none():
    with pytest.raises(Failure, match="write the word none"):
        rendered(repository=False)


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


def test_a_transfer_is_repeated_only_while_it_makes_progress(monkeypatch):
    monkeypatch.setattr(transfer, "wait_for_repository", lambda: None)
    attempts = []

    def attempt():
        attempts.append(1)
        raise Failure("dropped")

    with pytest.raises(Failure, match="dropped"):
        transfer.repeat(attempt, lambda: min(len(attempts), 20))
    assert len(attempts) == 20 + transfer.ATTEMPTS
