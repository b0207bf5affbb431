"""The timer's pass on whole hosts: backups, expiry, and the archive after a failover."""

import pytest

from keel_postgresql.backup import state
from keel_postgresql.host import DAY, HOUR
from keel_postgresql.plugin import CRITICAL, UNKNOWN, WARNING
from tests.database.backup.steps_kit import fail_over, failing, now, pass_days, restored, timer


def kinds(repository):
    return "".join(label[-1] for label in repository.listed)


def test_the_first_run_makes_a_backup_and_every_check_passes(a, b, repository):
    assert kinds(repository) == "F"
    assert failing(a) == failing(b) == {}
    assert "A restore can go back to 2027-01-15T08:00:07Z" in b.do("list")


def test_the_timer_makes_one_backup_a_day_and_a_full_one_each_week(a, b, repository):
    pass_days(8, a, b)
    a.clock.now += 23 * HOUR
    timer(a, b)
    assert kinds(repository) == "FDDDDDDFD"


def test_every_time_of_the_kept_days_can_be_restored(a, repository):
    a.configure(keep_days=3)
    states = []
    for _ in range(18):
        pass_days(1, a)
        a.write("after the backup")
        states.append((now(a), a.server.data.rows))
        if len(states) > 3:
            time, rows = states[-4]
            assert restored(a, time) == rows
    assert kinds(repository) == "FDDDD"
    assert "No backup is that old" in a.run("restore", states[0][0]).text


def test_a_clock_that_is_a_year_ahead_expires_nothing(a, repository):
    pass_days(8, a)
    a.clock.now += 365 * DAY
    timer(a)
    assert kinds(repository) == "FDDDDDDFDF"


@pytest.mark.parametrize(("more", "left"), [({}, "F"), ({"expire-auto": False}, "FF")])
def test_the_options_may_have_a_retention_of_their_own(a, repository, more, left):
    a.configure(options={"repo1-retention-full-type": "count", "repo1-retention-full": 1, **more})
    a.do("backup", "--full")
    assert kinds(repository) == left


def test_nothing_expires_after_a_backup_with_damaged_pages(a, repository):
    a.configure(options={"repo1-retention-full-type": "count", "repo1-retention-full": 1})
    (a.layout.data / "base/16384").write_text("evil")
    a.server.data.damaged_files = ["base/16384"]
    assert "damaged pages in base/16384" in a.run("backup", "--full").text
    assert kinds(repository) == "FF"
    assert failing(a) == {"pages": CRITICAL}

    a.server.data.damaged_files = []
    a.do("backup", "--full")
    assert kinds(repository) == "F"
    assert failing(a) == {}


def test_a_standby_makes_no_backup(a, b, repository):
    b.clock.now += 2 * DAY
    timer(b)
    assert "not the primary" in b.run("backup").text
    assert kinds(repository) == "F"


@pytest.mark.parametrize("has_signal_file", [True, False])
def test_a_host_with_the_lock_changes_nothing_until_its_promotion(
    a, b, repository, has_signal_file
):
    b.has_lock = True
    if not has_signal_file:
        (b.layout.data / "standby.signal").unlink()
    b.clock.now += DAY
    before = dict(repository.archive)
    for command in (["backup", "--if-due"], ["begin"], ["flush"]):
        assert b.do(*command) == ""
    assert "not the primary" in b.run("backup").text
    assert failing(b) == {}
    assert (kinds(repository), repository.archive) == ("F", before)


def test_a_backup_stops_when_its_host_loses_the_lock(a, repository):
    repository.backup_seconds = 60
    a.clock.on_sleep.append(lambda: setattr(a, "has_lock", False))
    assert "lost Patroni's lock" in a.run("backup").text
    assert "not the primary" in a.run("backup").text
    assert kinds(repository) == "F"


def test_a_backup_survives_a_short_silence_of_patroni(a, repository):
    repository.backup_seconds, begun = 60, a.clock.now
    a.clock.on_sleep.append(lambda: setattr(a, "has_lock", not 30 < a.clock.now - begun < 40))
    a.do("backup")
    assert kinds(repository) == "FD"


def test_an_outage_of_the_repository_is_reported_until_it_ends(a, repository):
    repository.is_reachable = False
    a.clock.now += 2 * HOUR
    a.write("waiting")
    assert "cannot be read" in a.run("backup", "--if-due").text
    assert failing(a) == {"backup": WARNING, "archive": CRITICAL}

    repository.is_reachable = True
    a.server.archive()
    timer(a)
    assert failing(a) == {}
    assert restored(a) == ["first", "waiting"]


def test_a_backup_closes_the_gap_of_dropped_log(a):
    a.archiver_works = False
    a.write("dropped")
    state.note_gap(a.host)
    for mark in a.layout.wal.glob("archive_status/*"):
        mark.unlink()
    a.archiver_works = True
    a.write("later")
    assert failing(a) == {"archive-gap": CRITICAL}
    assert "the archive has a gap there" in a.do("restore", "latest")

    timer(a)
    assert failing(a) == {}
    assert restored(a) == ["first", "dropped", "later"]


def test_one_backup_closes_the_gap_while_the_queue_is_at_its_limit(a, repository):
    a.queue_limit = 2
    repository.is_reachable = False
    for row in ("dropped", "waits", "also waits"):
        a.write(row)
    repository.is_reachable = True

    timer(a)
    assert failing(a) == {}
    assert kinds(repository) == "FD"
    assert restored(a) == ["first", "dropped", "waits", "also waits"]


def test_a_new_primary_archives_what_the_former_one_has_left(a, b):
    a.archiver_works = False
    a.write("left")
    time = now(a)
    a.write("also left")
    fail_over(a, b)
    assert failing(b) == {"archive-gap": UNKNOWN}
    timer(b)
    assert failing(b) == {}
    assert restored(b, time) == ["first", "left"]


def test_a_new_primary_without_a_standby_makes_no_backup(a, b, repository):
    b.server.has_standby = False
    b.promote()
    assert "until a standby streams" in b.run("backup").text
    timer(b)
    assert failing(b) == {"archive": WARNING, "archive-gap": UNKNOWN}
    assert kinds(repository) == "F"


def test_a_new_primary_does_not_count_a_deposed_primary_s_backup(a, b):
    a.clock.now += DAY
    b.promote()
    timer(a)
    assert "Created the backup" in b.do("backup", "--if-due")


def test_a_new_primary_closes_a_gap_whose_log_no_host_has(a, b):
    a.archiver_works = False
    a.write("never archived")
    fail_over(a, b)
    for segment in b.layout.wal.glob("00000001*"):
        segment.unlink()
    b.write("on b")
    timer(b)
    assert restored(b) == ["first", "never archived", "on b"]
