"""Backups that disappear from the repository before their time."""

import pytest

from keel_postgresql.backup import pgbackrest
from keel_postgresql.host import DAY, HOUR, Done
from keel_postgresql.plugin import CRITICAL
from tests.database.backup.steps_kit import fail_over, failing, now, pass_days, restored, timer

LOSS = {"repository": CRITICAL}
COUNT = {"repo1-retention-full-type": "count", "repo1-retention-full": 2}


def lose(repository, *places):
    labels = [list(repository.listed)[place] for place in places]
    for label in labels:
        del repository.directories[label]
    return labels


def an_hour_later(*hosts):
    hosts[0].clock.now += HOUR
    timer(*hosts)


@pytest.mark.parametrize("places", [[0], [1], [2], [3], [0, 1, 2, 3]], ids=str)
def test_the_verification_never_calls_a_lost_backup_sound(a, repository, places):
    a.do("backup")
    a.do("backup", "--full")
    a.do("backup")
    labels = lose(repository, *places)
    for _ in ("while it is listed", "after it was dropped"):
        outcome = a.run("verify")
        assert outcome.status == 1
        assert labels[0] in outcome.text
        assert "sound" not in outcome.text
        assert a.run("check", "repository").status == CRITICAL
        a.do("backup")
        assert not set(labels) & set(repository.listed)


@pytest.mark.parametrize("place", [0, 1])
def test_the_verification_reports_an_emptied_directory_until_its_files_are_back(
    a, repository, place
):
    a.do("backup", "--full")
    label = list(repository.listed)[place]
    files, repository.directories[label] = repository.directories[label], set()
    assert f"has lost the backup {label}" in a.run("verify").text
    an_hour_later(a)
    assert failing(a) == LOSS
    repository.directories[label] = files
    an_hour_later(a)
    assert failing(a) == {}


def test_every_host_reports_a_loss_within_an_hour_without_a_verification(a, b, repository):
    a.do("backup")
    a.do("backup")
    (label,) = lose(repository, 1)
    an_hour_later(a, b)
    assert failing(a) == failing(b) == LOSS
    assert label in b.run("check", "repository").text


def test_a_host_that_has_never_seen_the_lost_backup_reports_it_after_a_failover(a, b, repository):
    a.do("backup")
    lose(repository, 1)
    a.do("backup")
    fail_over(a, b)
    timer(b)
    assert failing(b) == LOSS


def test_the_loss_of_the_only_backup_causes_a_new_one_at_once(a, repository):
    lose(repository, 0)
    an_hour_later(a)
    assert failing(a) == LOSS
    assert restored(a) == ["first"]


@pytest.mark.parametrize("is_emptied", [False, True])
def test_the_next_backup_is_a_full_one_if_its_base_is_lost(a, repository, is_emptied):
    a.do("backup", "--full")
    (label,) = lose(repository, 1)
    if is_emptied:
        repository.directories[label] = set()
    a.do("backup")
    assert [label[-1] for label in repository.listed] == ["F", "F"]
    assert failing(a) == LOSS


@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_restore_starts_from_a_backup_that_is_left(a, repository, is_emptied):
    a.write("second")
    a.do("backup", "--full")
    a.write("third")
    a.do("backup")
    (label,) = lose(repository, 1)
    if is_emptied:
        repository.directories[label] = set()
    assert restored(a) == ["first", "second", "third"]


def test_the_list_promises_only_the_times_that_are_left(a, repository):
    a.do("backup", "--full")
    (label,) = lose(repository, 0)
    lines = a.do("list").splitlines()
    assert f"Lost: {label}" in lines
    assert lines[-1].endswith(f"A restore can go back to {lines[0].split()[0]}.")


def test_the_report_ends_when_the_kept_days_can_be_restored_again(a, b, repository):
    for host in (a, b):
        host.configure(keep_days=3, verify_days=7 if host is a else 0)
    lose(repository, 0)
    an_hour_later(a)
    a.write("after the loss")
    time = now(a)
    a.run("verify")
    pass_days(2, a, b)
    assert failing(a)["repository"] == failing(b)["repository"] == CRITICAL
    pass_days(1, a, b)
    assert "repository" not in failing(a) | failing(b)
    assert "sound" not in a.run("check", "repository").text
    assert restored(a, time) == ["first", "after the loss"]


def test_with_a_count_the_report_ends_when_the_next_backup_has_expired(a, repository):
    a.configure(options=COUNT)
    lose(repository, 0)
    for expected in (LOSS, LOSS, {}):
        a.do("backup", "--full")
        an_hour_later(a)
        assert failing(a) == expected


def test_the_report_ends_when_the_directory_is_back(a, repository):
    a.do("backup", "--full")
    before = dict(repository.directories)
    lose(repository, 0)
    an_hour_later(a)
    assert failing(a) == LOSS
    repository.directories = before
    an_hour_later(a)
    assert failing(a) == {}


def test_expiry_does_not_drop_a_backup_that_is_lost_during_another(a, repository):
    first, begun = next(iter(repository.listed)), a.clock.now

    def delete():
        if a.clock.now > begun + 2:
            repository.directories.pop(first, None)

    a.clock.on_sleep.append(delete)
    a.do("backup", "--full")
    an_hour_later(a)
    assert failing(a) == LOSS


@pytest.mark.parametrize("options", [{}, COUNT], ids=["days", "count"])
def test_regular_expiry_raises_no_alarm(a, b, repository, options):
    for host in (a, b):
        host.configure(keep_days=1, options=options)
    first = next(iter(repository.listed))
    for _ in range(3):
        a.clock.now += DAY
        a.do("backup", "--full")
        timer(b)
        assert a.run("check", "repository").text.startswith("No verification")
        assert b.run("check", "repository").text.startswith("No verification")
    assert first not in repository.listed
    assert "is sound" in b.do("verify")


def test_the_manual_s_expiry_raises_no_alarm_even_during_a_listing(a, b, repository):
    a.do("backup", "--full")
    program = b.host.programs["pgbackrest"]

    def expire_first(call):
        if "repo-ls" in call.argv:
            rule = ("--repo1-retention-full-type=count", "--repo1-retention-full=1")
            pgbackrest.run(a.host, "expire", *rule)
        return program(call)

    b.host.programs["pgbackrest"] = expire_first
    an_hour_later(b, a)
    assert len(repository.listed) == 1
    assert failing(a) == failing(b) == {}


def test_one_listing_that_is_cut_short_raises_no_alarm(b):
    program, stalls = b.host.programs["pgbackrest"], [Done()]

    def stall_once(call):
        return stalls.pop() if stalls and "repo-ls" in call.argv else program(call)

    b.host.programs["pgbackrest"] = stall_once
    an_hour_later(b)
    assert failing(b) == {}


def test_a_new_path_ends_the_report(a, repository):
    a.do("backup")
    lose(repository, 1)
    an_hour_later(a)
    a.configure(keep_days=7)
    assert a.run("check", "repository").status == CRITICAL
    a.configure(repository="/mnt/other")
    a.do("check", "repository")
