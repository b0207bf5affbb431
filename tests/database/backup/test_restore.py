"""Restores a copy, and turns it into a cluster's data."""

import pytest

from keel_postgresql.backup import paths, restore
from keel_postgresql.host import MB, Disk, Failure
from tests.database.backup.samples_kit import backup
from tests.database.backup.steps_kit import (
    PASSWORDS,
    fail_over,
    failing,
    now,
    restore_cluster,
    restored,
)
from tests.database.fakes.wal_server import Data


def test_a_failed_restore_blames_the_backup_only_with_evidence():
    assert "damaged" not in restore.with_hint("sftp error [4] failure.", "copy", backup())
    text = restore.with_hint("zst error: [-10] Unknown frame descriptor.", "copy", backup())
    assert "The backup 1F or its log is damaged. Hint: give a time before" in text
    assert restore.with_hint(text, restore.TEST, backup()) == text


def test_a_restore_deletes_only_the_remains_of_a_copy(tmp_path):
    restore.require_own(tmp_path / "missing")
    (tmp_path / "data").mkdir()
    (tmp_path / "log").touch()
    restore.require_own(tmp_path)
    (tmp_path / "PG_VERSION").touch()
    with pytest.raises(Failure, match="no restore has put there"):
        restore.require_own(tmp_path)


def test_a_copy_has_the_commits_up_to_its_time(a):
    a.write("before")
    time = now(a)
    a.server.commit("after")
    a.do("flush")
    assert restored(a, time) == ["first", "before"]
    assert restored(a) == ["first", "before", "after"]


def test_a_copy_leaves_the_archive_and_the_cluster_alone(a, repository):
    before = dict(repository.archive)
    restored(a)
    a.copy.switch()
    assert repository.archive == before
    assert Data.load(a.layout.data).identifier == a.server.data.identifier


def test_a_restore_follows_a_failover(a, b):
    a.write("on a")
    fail_over(a, b)
    b.write("on b")
    assert restored(b) == ["first", "on a", "on b"]


@pytest.mark.parametrize("has_time", [False, True])
def test_a_restore_passes_over_a_deposed_primary_s_backup(a, b, has_time):
    b.promote()
    a.write("never acknowledged")
    a.do("backup")
    b.write("acknowledged")
    time = now(b)
    b.do("flush")
    assert restored(b, time if has_time else "latest") == ["first", "acknowledged"]


def test_a_mistyped_time_does_not_cost_the_previous_copy(a):
    restored(a)
    for time in ("yesterday", "2020-01-01T00:00Z"):
        assert a.run("restore", time).status == 1
        assert a.copy.data.rows == ["first"]


def test_a_time_beyond_the_archive_is_refused(a):
    a.write("last")
    outcome = a.run("restore", now(a))
    assert "The last commit within reach is at 2027-01-15T08:00:07Z" in outcome.text
    assert not any(paths.copy(a.host, "copy").iterdir())


def test_a_restore_prefers_a_backup_without_damaged_pages(a):
    a.write("second")
    a.server.data.damaged_files = ["base/16384"]
    a.run("backup", "--full")
    assert restored(a) == ["first", "second"]
    assert a.copy.data.damaged_files == []


def test_a_restore_needs_room(a):
    a.host.space = Disk(total=10_000 * MB, free=1000 * MB)
    assert "The disk has no room for a copy" in a.run("restore", "latest").text


def test_new_hosts_get_the_database_back(a, new):
    a.write("second")
    restore_cluster(new)
    data = new.server.data
    assert data.rows == ["first", "second"]
    assert data.settings == {}
    assert all(hashed.startswith("SCRAM") for hashed in data.hashes.values())
    assert not (new.layout.data / "postmaster.opts").exists()
    new.write("third")
    assert failing(new) == {}
    assert restored(new) == ["first", "second", "third"]


def test_the_times_that_a_restored_cluster_has_left_behind_stay_within_reach(a, new):
    a.write("kept")
    before = now(a)
    a.write("mistake")
    after = now(a)
    a.do("flush")
    restore_cluster(new, before)
    new.write("later")
    assert restored(new) == ["first", "kept", "later"]
    assert restored(new, after) == ["first", "kept", "mistake"]


def test_a_copy_never_replaces_a_database(a):
    restored(a)
    (a.layout.data / "precious").touch()
    assert a.run("adopt", stdin=PASSWORDS).status == 1
    assert (a.layout.data / "precious").exists()
    assert not a.layout.data.with_suffix(".promote").exists()


def test_the_restored_host_may_be_promoted_alone(new):
    restored(new)
    new.do("adopt", stdin=PASSWORDS)
    assert new.layout.data.with_suffix(".promote").read_text() == ""


def test_a_hanging_mount_does_not_hold_up_the_restored_cluster(new):
    restored(new)
    new.has_hanging_mount = True
    new.do("adopt", stdin=PASSWORDS)


@pytest.mark.parametrize("command", [("restore", "latest"), ("test",)])
def test_a_restore_spares_the_operator_s_cluster_of_the_same_name(a, command):
    files = [paths.copy(a.host, name) / "PG_VERSION" for name in ("copy", restore.TEST)]
    for file in files:
        file.parent.mkdir()
        file.touch()
    assert "no restore has put there" in a.run(*command).text
    assert all(file.exists() for file in files)


def test_the_restored_cluster_s_log_can_be_followed_before_its_first_backup(a, new):
    restored(new)
    new.do("adopt", stdin=PASSWORDS)
    new.start(Data.load(new.layout.data))
    new.write("on the new cluster")
    assert restored(a) == ["first", "on the new cluster"]


def test_a_timeline_that_never_had_log_does_not_hide_later_commits(a, new):
    restored(new)
    new.do("adopt", stdin=PASSWORDS)
    a.write("after the interrupted restore")
    assert restored(a) == ["first", "after the interrupted restore"]
