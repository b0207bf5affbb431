"""Restores a copy, and turns it into a cluster's data."""

import pytest

from keel_postgresql.backup import restore
from keel_postgresql.host import Failure
from tests.database.backup.samples_kit import backup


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
