"""Files that keel shares with the operator are changed in place."""

import errno

import pytest

from keel.results.errors import DiskTrouble, StateCorrupt
from keel.system.disk import Disk
from keel.system.files import DurableFiles

OLD = b"one\ntwo\nthree\n"


@pytest.fixture
def path(tmp_path):
    file = tmp_path / "hosts"
    file.write_bytes(OLD)
    file.chmod(0o640)
    return file


def edit(path, new, disk=None, old=OLD):
    return DurableFiles(disk).edit_shared(path, old, new, spare=path.with_name("spare"))


def names(path):
    return sorted(each.name for each in path.parent.iterdir())


@pytest.mark.parametrize("new", [OLD + b"four\n", b"one\n", b"one\nthree\n", b"zero\n" + OLD, b""])
def test_the_file_keeps_its_inode_and_its_mode(path, new):
    before = path.stat()
    assert edit(path, new)
    assert path.read_bytes() == new
    assert (path.stat().st_ino, path.stat().st_mode) == (before.st_ino, before.st_mode)
    assert names(path) == ["hosts"]


def test_a_symbolic_link_is_followed_and_stays(path):
    link = path.with_name("link")
    link.symlink_to(path.name)
    assert DurableFiles().read_shared(link, max_bytes=99) == OLD
    assert edit(link, b"one\n")
    assert link.is_symlink()
    assert path.read_bytes() == b"one\n"


def test_a_dangling_link_is_a_missing_file_and_a_directory_is_an_error(tmp_path):
    (tmp_path / "link").symlink_to("nothing")
    assert DurableFiles().read_shared(tmp_path / "link", max_bytes=99) is None
    with pytest.raises(StateCorrupt, match="not a regular file"):
        DurableFiles().read_shared(tmp_path, max_bytes=99)


def test_a_file_that_another_program_has_changed_is_left_alone(path):
    assert not edit(path, b"new\n", old=b"one\n")
    assert path.read_bytes() == OLD
    assert names(path) == ["hosts"]


class AppendingDuringSync(Disk):
    def sync_file(self, path):
        if path.name == "hosts":
            with path.open("ab") as file:
                file.write(b"four\n")


def test_a_line_that_is_appended_during_the_change_stays(path):
    edit(path, b"one\nthree\n", AppendingDuringSync())
    assert path.read_bytes() == b"one\nthree\n    four\n"


class FullDisk(Disk):
    """Writes the part that fits into `room` bytes, and then fails."""

    def __init__(self, room):
        self.room = room

    def write_at(self, path, offset, data):
        super().write_at(path, offset, data[: max(0, self.room - offset)])
        if data and offset + len(data) > self.room:
            raise OSError(errno.ENOSPC, "full")


def test_a_write_that_fills_the_disk_is_undone(path):
    with pytest.raises(DiskTrouble, match="hosts: no space left"):
        edit(path, b"one\nand a half\ntwo\nthree\n", FullDisk(len(OLD) + 3))
    assert path.read_bytes() == OLD
    assert names(path) == ["hosts"]


def test_the_spare_copy_stays_if_a_write_cannot_be_undone(path):
    class Failing(Disk):
        def truncate(self, path, size):
            raise OSError(errno.EIO, "broken")

    with pytest.raises(DiskTrouble):
        edit(path, b"one\nthree\n", Failing())
    assert path.with_name("spare").read_bytes() == OLD
