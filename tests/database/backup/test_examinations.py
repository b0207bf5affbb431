"""The weekly tests on whole hosts: the test restore, and the verification."""

from keel_postgresql.backup import paths, restore
from keel_postgresql.host import DAY
from keel_postgresql.plugin import CRITICAL, UNKNOWN, WARNING
from tests.database.backup.steps_kit import failing, restored


def test_the_test_restore_deletes_its_own_copy_and_not_the_operator_s(a):
    restored(a)
    assert "All tables can be read." in a.do("test")
    assert not paths.copy(a.host, restore.TEST).exists()
    assert a.copy.directory.exists()


def test_the_test_restore_reports_a_damaged_backup_until_its_hint_is_followed(a, repository):
    repository.damaged = set(repository.listed)
    assert "backup --full" in a.run("test").text
    assert failing(a) == {"restore-test": CRITICAL}
    a.do("backup", "--full")
    a.do("test", "--if-due")
    assert failing(a) == {}


def test_the_test_restore_reports_damaged_pages(a):
    a.server.data.damaged_files = ["base/16384"]
    a.run("backup", "--full")
    assert "The restored data is damaged" in a.run("test").text


def test_the_test_restore_reads_a_database_that_sets_a_role(a):
    a.server.data.has_default_role = True
    a.do("backup")
    assert "All tables can be read." in a.do("test")


def test_each_test_runs_once_a_week(a):
    for command in ("test", "verify"):
        assert a.do(command, "--if-due")
        a.clock.now += 6 * DAY
        assert not a.do(command, "--if-due")
        a.clock.now += DAY
        assert a.do(command, "--if-due")


def test_the_verification_names_a_damaged_segment_or_backup(a, repository):
    a.write("second")
    assert a.do("verify").endswith("Every file in the repository is sound.")
    for name in (*repository.segments(), *repository.listed):
        repository.damaged = {name}
        assert f"damage in {name}" in a.run("verify").text
        assert failing(a) == {"repository": WARNING}


def test_the_verification_names_a_segment_that_exists_twice(a, repository):
    a.write("second")
    segment = repository.segments()[-1]
    repository.duplicates = {segment}
    assert f"damage in {segment}" in a.run("verify").text


def test_the_verification_remarks_on_an_old_gap(a, repository):
    a.write("second")
    del repository.archive[repository.segments()[-1]]
    a.do("backup")
    assert "The log has a gap before" in a.do("verify")


def test_an_unreadable_repository_is_neither_sound_nor_damaged(a, repository):
    repository.is_reachable = False
    assert "could not be read to the end" in a.run("verify").text
    assert failing(a) == {"repository": UNKNOWN}
