"""The invariants of keel.system.files, on a real directory and on replayed disks."""

import errno
import os
from pathlib import Path

import pytest

from keel.results.errors import DiskTrouble, Refused, StateCorrupt
from keel.system.files import DurableFiles
from tests.cases import cases
from tests.fakes.disk import DiskModel, RecordingDisk, Unsynced, power_cuts
from tests.fakes.effects import Effects


@pytest.fixture
def files():
    return DurableFiles()


def test_a_written_file_has_its_content_and_its_mode(tmp_path, files):
    os.umask(0o077)
    files.write(tmp_path / "a", b"one", mode=0o644)
    files.write(tmp_path / "a", b"two", mode=0o640)
    assert files.read(tmp_path / "a") == b"two"
    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o640
    assert files.names(tmp_path) == ("a",)


def test_a_missing_file_is_none_and_a_missing_directory_has_no_names(tmp_path, files):
    assert files.read(tmp_path / "no") is None
    assert files.names(tmp_path / "no") == ()
    assert not files.exists(tmp_path / "no")
    files.remove(tmp_path / "no")


def test_the_check_for_a_writable_directory_leaves_nothing_behind(tmp_path, files):
    files.require_writable(tmp_path / "a")
    assert (os.listdir(tmp_path), files.changes) == ([], 0)
    with pytest.raises(DiskTrouble):
        files.require_writable(tmp_path / "no" / "a")


def _link(path):
    (path.parent / "real").write_bytes(b"x")
    path.symlink_to(path.parent / "real")


@cases(
    "make, problem",
    {
        "symbolic link": (_link, "symbolic link"),
        "directory": (lambda path: path.mkdir(), "not a regular file"),
        "fifo": (os.mkfifo, "not a regular file"),
        "too large": (lambda path: path.write_bytes(b"x" * 11), "larger"),
    },
)
def test_reading_refuses_what_is_not_a_bounded_regular_file(tmp_path, files, make, problem):
    make(tmp_path / "f")
    with pytest.raises(StateCorrupt, match=problem):
        files.read(tmp_path / "f", max_bytes=10)


def test_a_read_error_counts_as_a_damaged_file(files):
    """Reading /proc/self/mem gives that error, because nothing is mapped at address 0."""
    with pytest.raises(StateCorrupt, match="cannot be read: input/output error"):
        files.read(Path("/proc/self/mem"))


def test_a_path_through_a_file_is_an_error_and_not_a_missing_file(tmp_path, files):
    (tmp_path / "f").write_bytes(b"")
    with pytest.raises(DiskTrouble):
        files.read(tmp_path / "f/g")


def test_a_file_of_exactly_the_size_limit_is_read(tmp_path, files):
    (tmp_path / "f").write_bytes(b"x" * 10)
    assert files.read(tmp_path / "f", max_bytes=10) == b"x" * 10


def test_a_file_that_hides_its_size_is_read_whole(files):
    path = Path("/proc/self/mounts")
    assert path.stat().st_size == 0
    assert files.read(path) == path.read_bytes() != b""


def test_a_write_replaces_a_link_and_leaves_its_target_alone(tmp_path, files):
    _link(tmp_path / "f")
    files.write(tmp_path / "f", b"new")
    assert (tmp_path / "real").read_bytes() == b"x"
    assert not (tmp_path / "f").is_symlink()


def test_create_makes_a_file_once(tmp_path, files):
    assert files.create(tmp_path / "f", b"first")
    assert not files.create(tmp_path / "f", b"second")
    assert files.read(tmp_path / "f") == b"first"
    assert os.listdir(tmp_path) == ["f"]


def test_make_dir_creates_parents_and_corrects_the_mode(tmp_path, files):
    files.make_dir(tmp_path / "a/b/c")
    for made in ("a", "a/b", "a/b/c"):
        assert (tmp_path / made).stat().st_mode & 0o777 == 0o700
    files.make_dir(tmp_path / "a/b/c", mode=0o750)
    assert (tmp_path / "a/b/c").stat().st_mode & 0o777 == 0o750


def test_make_dir_does_nothing_if_the_directory_is_correct(tmp_path):
    disk = RecordingDisk(tmp_path, Effects())
    files = DurableFiles(disk)
    files.make_dir(tmp_path / "a")
    disk.trace.clear()
    files.make_dir(tmp_path / "a")
    assert disk.trace == []


def test_temporary_files_are_hidden_and_swept_when_their_writer_is_gone(tmp_path, files):
    gone = os.fork()
    if gone == 0:
        os._exit(0)
    os.waitpid(gone, 0)
    (tmp_path / f".f.{gone}-1.keel-tmp").write_bytes(b"left")
    (tmp_path / f".d.{gone}-2.keel-tmp").mkdir()
    (tmp_path / f".d.{gone}-2.keel-tmp/inner").mkdir()
    (tmp_path / f".g.{os.getpid()}-0.keel-tmp").write_bytes(b"being written")
    (tmp_path / ".g.1-0.keel-tmp").write_bytes(b"of process 1")
    assert files.names(tmp_path) == ()
    files.make_dir(tmp_path)
    assert sorted(os.listdir(tmp_path)) == sorted(
        [f".g.{os.getpid()}-0.keel-tmp", ".g.1-0.keel-tmp"]
    )


def test_remove_deletes_files_links_and_trees_but_not_link_targets(tmp_path, files):
    kept = tmp_path / "kept"
    kept.mkdir()
    (kept / "f").write_bytes(b"x")
    tree = tmp_path / "tree"
    (tree / "deep").mkdir(parents=True)
    (tree / "deep/f").write_bytes(b"x")
    (tree / "link").symlink_to(kept)
    (tmp_path / "link").symlink_to(kept)
    files.remove(tree)
    files.remove(tmp_path / "link")
    assert os.listdir(tmp_path) == ["kept"]
    assert (kept / "f").exists()


def test_rename_moves_a_tree_and_never_over_another(tmp_path, files):
    (tmp_path / "a").mkdir()
    (tmp_path / "a/f").write_bytes(b"x")
    (tmp_path / "to").mkdir()
    files.rename(tmp_path / "a", tmp_path / "to/b")
    assert files.read(tmp_path / "to/b/f") == b"x"
    (tmp_path / "c").mkdir()
    with pytest.raises(DiskTrouble):
        files.rename(tmp_path / "c", tmp_path / "to/b")


@cases(
    "number, remedy",
    {
        "full": (errno.ENOSPC, "free some disk space"),
        "read-only": (errno.EROFS, "Make the file system writable"),
        "not permitted": (errno.EACCES, "permissions"),
        "missing": (errno.ENOENT, "missing directory"),
        "broken": (errno.EIO, "dmesg"),
    },
)
@pytest.mark.parametrize("primitive", ["create", "sync_file", "rename", "sync_dir"])
def test_a_disk_error_has_a_remedy_and_keeps_the_old_file(tmp_path, primitive, number, remedy):
    disk = RecordingDisk(tmp_path, Effects())
    files = DurableFiles(disk)
    files.write(tmp_path / "f", b"old")
    disk.fail[primitive] = number
    with pytest.raises(DiskTrouble) as caught:
        files.write(tmp_path / "f", b"new")
    assert remedy in caught.value.remedy()
    assert str(tmp_path / "f") in caught.value.summary()
    assert os.listdir(tmp_path) == ["f"]
    if primitive != "sync_dir":
        assert files.read(tmp_path / "f") == b"old"


def test_an_unknown_owner_is_an_error_and_leaves_no_file(tmp_path, files):
    with pytest.raises(DiskTrouble):
        files.write(tmp_path / "f", b"x", owner="no-such-user-here")
    assert os.listdir(tmp_path) == []


def _rename(files, root):
    files.rename(root / "tree", root / "to/tree")


OPERATIONS = [
    pytest.param(
        lambda files, root: files.write(root / "f", b"new bytes"),
        {"f": [b"old", b"new bytes"]},
        id="write",
    ),
    pytest.param(
        lambda files, root: files.create(root / "g", b"new bytes"),
        {"g": [None, b"new bytes"]},
        id="create",
    ),
    pytest.param(
        lambda files, root: files.remove(root / "tree"), {"tree/f": [b"x", None]}, id="remove"
    ),
    pytest.param(_rename, {"tree/f": [b"x", None], "to/tree/f": [None, b"x"]}, id="rename"),
]


def _furnish(root):
    (root / "tree").mkdir(parents=True)
    (root / "to").mkdir()
    (root / "f").write_bytes(b"old")
    (root / "tree/f").write_bytes(b"x")


@pytest.mark.parametrize("unsynced", Unsynced)
@pytest.mark.parametrize(("operate", "allowed"), OPERATIONS)
def test_a_power_cut_leaves_the_old_or_the_new_state_and_only_the_new_after_the_call(
    tmp_path, operate, allowed, unsynced
):
    live = tmp_path / "live"
    _furnish(live)
    before = DiskModel(live)
    disk = RecordingDisk(live, Effects())
    operate(DurableFiles(disk), live)
    for done, model in power_cuts(before, disk.trace):
        image = model.write_image(tmp_path / f"image{done}", unsynced)
        files = DurableFiles()
        for name, (old, new) in allowed.items():
            found = files.read(image / name)
            last = done == len(disk.trace)
            assert found == new if last else found in (old, new)


def test_a_rename_is_never_lost_under_both_names(tmp_path):
    live = tmp_path / "live"
    _furnish(live)
    before = DiskModel(live)
    disk = RecordingDisk(live, Effects())
    _rename(DurableFiles(disk), live)
    for done, model in power_cuts(before, disk.trace):
        image = model.write_image(tmp_path / f"image{done}", Unsynced.DROPPED)
        assert (image / "tree/f").exists() or (image / "to/tree/f").exists()


def test_the_replay_finds_a_write_that_forgot_to_sync(tmp_path):
    live = tmp_path / "live"
    _furnish(live)
    before = DiskModel(live)
    disk = RecordingDisk(live, Effects())
    disk.create(live / "t", b"new bytes", mode=0o600, owner=None)
    disk.rename(live / "t", live / "f")
    disk.sync_dir(live)
    seen = set()
    for done, model in power_cuts(before, disk.trace):
        image = model.write_image(tmp_path / f"image{done}", Unsynced.NAMES_KEPT)
        seen.add((image / "f").read_bytes())
    assert b"" in seen


@pytest.fixture
def linked(tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk").chmod(0o755)
    (tmp_path / "link").symlink_to("disk")
    return tmp_path / "link"


def test_every_change_works_in_a_linked_directory(linked, files):
    files.make_dir(linked, owner=str(os.geteuid()))
    files.make_dir(linked / "data")
    files.write(linked / "written", b"")
    files.create(linked / "created", b"")
    files.rename(linked / "data", linked / "aside")
    files.remove(linked / "aside")
    assert files.names(linked) == ("created", "written")
    assert (linked.is_symlink(), linked.stat().st_mode & 0o777) == (True, 0o700)


def test_no_mode_is_set_through_a_link_that_another_user_could_have_made(linked, files):
    linked.parent.chmod(0o777)
    with pytest.raises(DiskTrouble):
        files.make_dir(linked)
    assert linked.stat().st_mode & 0o777 == 0o755


def test_a_dangling_link_is_named_and_its_target_is_not_created(linked, files):
    target = linked.resolve()
    target.rmdir()
    files.require_mounted(target)
    with pytest.raises(Refused, match=f"{linked} is a dangling link to {target}"):
        files.require_mounted(linked)
    with pytest.raises(DiskTrouble):
        files.make_dir(linked / "mesh")
    assert not target.exists()


def test_a_new_owner_gets_a_tree_but_nothing_behind_its_links(tmp_path, files):
    """Only root can give files away."""
    owner = "nobody" if os.geteuid() == 0 else tmp_path.owner()
    tree, other = tmp_path / "tree", tmp_path / "other"
    for directory in (tree / "below", other):
        directory.mkdir(parents=True)
        (directory / "file").touch()
    (tree / "to-directory").symlink_to(other)
    (tree / "to-file").symlink_to(other / "file")
    for path in (tree, tree / "to-directory", tree / "missing"):
        files.set_tree_owner(path, owner)
    assert {path.owner() for path in (tree, tree / "below", tree / "below/file")} == {owner}
    assert {other.owner(), (other / "file").owner()} == {tmp_path.owner()}


def test_a_strict_umask_does_not_close_the_parents_of_a_public_directory(tmp_path, files):
    os.umask(0o077)
    files.make_dir(tmp_path / "systemd/network", mode=0o755)
    assert (tmp_path / "systemd").stat().st_mode & 0o777 == 0o755
