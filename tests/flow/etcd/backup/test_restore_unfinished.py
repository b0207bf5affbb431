"""No later command hides an interrupted restore that it has not finished."""

import re
from pathlib import Path

import pytest

from keel.mesh.etcd.backup import snapshots
from keel.mesh.etcd.backup.restore_record import Scope
from keel.results.errors import Exit
from keel.spec.model import Backup
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.backup.restore_kit import (
    cluster,
    etcd,
    fill,
    interrupt,
    put,
    restored,
    snapshot,
)
from tests.flow.growing import empty_with_a_past
from tests.flow.held import warned

world = given(empty_with_a_past)

NOW = {b"key-%04d" % number: b"new" for number in range(600)}
PART = "--prefix z/ --only-missing"


@pytest.fixture
def file(world):
    """Since this snapshot, 600 keys were changed and z/lost was deleted."""
    fill(world, len(NOW))
    put(world, {b"z/lost": b"old"})
    made = snapshot(world)
    put(world, NOW)
    etcd(world).write_keys((), [b"z/lost"])
    return made


def undo_snapshots(world):
    """The snapshots that the warning names: one for each unfinished restore."""
    text = "".join(one["text"] for one in warned(world) if one["code"] == "restore-unfinished")
    return [Path(name) for name in re.findall(r"snapshot (/\S+)", text)]


def test_a_forgotten_prefix_is_repaired_by_the_hint_of_the_second_command(world, file):
    interrupt(world, file)
    (undo,) = undo_snapshots(world)
    line = f"mesh etcd restore {file} {PART}"
    status, _, notes = typed(world, "a", line)
    snapshots.take(world.host("a"), Backup(keep=1))
    assert (status, undo_snapshots(world)) == (Exit.DONE, [undo])
    assert typed(world, "a", re.search("`keel (.*)`", notes[-1])[1])[0] == Exit.DONE
    assert document(world, "a", line)[1]["unfinished"] == 0
    assert (cluster(world).data, undo_snapshots(world)) == (NOW | {b"z/lost": b"old"}, [])


@pytest.mark.parametrize(
    ("first", "second", "settles"),
    [
        ({}, "--only-missing", False),
        ({}, "--prefix key-", False),
        ({}, "--prefix none", False),
        ({}, "--leased-keys", True),
        ({"leased_keys": True}, "", False),
        ({"scope": Scope(prefix=b"key-")}, "--prefix z/", False),
        ({"scope": Scope(prefix=b"key-")}, "--prefix k", True),
        ({"scope": Scope(prefix=b"key-")}, "", True),
    ],
)
def test_only_a_restore_of_all_the_same_keys_ends_the_warning(world, file, first, second, settles):
    interrupt(world, file, **first)
    (undo,) = undo_snapshots(world)
    answer = document(world, "a", f"mesh etcd restore {file} {second}")[1]
    snapshots.take(world.host("a"), Backup(keep=1))
    assert (answer["unfinished"], undo_snapshots(world)) == ((0, []) if settles else (1, [undo]))
    assert (undo.exists(), file.exists()) == (True, not settles)


def hinted_restores(world):
    (hint,) = (one["remedy"] for one in warned(world) if one["code"] == "restore-unfinished")
    return re.findall("`keel (.*?)`", hint)


@pytest.mark.parametrize("is_mistake", [False, True])
def test_the_hint_finishes_or_undoes_a_restore_with_its_options(world, file, is_mistake):
    interrupt(world, file, scope=Scope(prefix=b"key-"), leased_keys=True)
    finish, undo = hinted_restores(world)
    assert typed(world, "a", undo if is_mistake else finish)[0] == Exit.DONE
    expected = NOW if is_mistake else {key: b"old " + key for key in NOW}
    assert (cluster(world).data, undo_snapshots(world)) == (expected, [])


def test_the_hint_names_no_file_that_is_missing(world, file, tmp_path):
    interrupt(world, file.rename(tmp_path / "copy.db"))
    undo_snapshots(world)[0].unlink()
    assert hinted_restores(world) == ["mesh etcd restore FILE"]


def test_a_full_restore_does_not_finish_a_restore_of_protected_keys(world, file):
    put(world, {b"/keel/protected/mine": b"key-"})
    interrupt(world, file, scope=Scope(prefix=b"key-"))
    assert restored(world.host("a"), file).unfinished
    assert not restored(world.host("a"), file, scope=Scope(prefix=b"key-")).unfinished


def test_a_snapshot_of_the_half_restored_data_does_not_end_the_warning(world, file):
    earlier = snapshot(world)
    interrupt(world, file)
    restored(world.host("a"), snapshot(world))
    assert undo_snapshots(world)
    restored(world.host("a"), earlier)
    assert not undo_snapshots(world)


def test_two_interrupted_restores_are_finished_one_by_one(world, file):
    put(world, {b"new-%d" % number: b"new" for number in range(200)})
    scopes = Scope(prefix=b"key-"), Scope(prefix=b"new-")
    for scope in scopes:
        interrupt(world, file, scope=scope)
    first, second = undo_snapshots(world)
    assert restored(world.host("a"), file, scope=scopes[0]).undo == first
    assert undo_snapshots(world) == [second]
    assert restored(world.host("a"), file, scope=scopes[1]).undo == second
    assert not undo_snapshots(world)


def test_an_undo_with_nothing_to_write_ends_the_warning(world, file):
    interrupt(world, file, scope=Scope(prefix=b"key-"))
    put(world, NOW)
    restored(world.host("a"), undo_snapshots(world)[0], scope=Scope(prefix=b"key-"))
    assert not undo_snapshots(world)


def test_a_member_does_not_leave_with_the_only_record(world, file):
    interrupt(world, file, on="c")
    status, answer = document(world, "c", "mesh leave --dry-run")
    assert (status, answer["rule"]) == (Exit.REFUSED, "leave-restore-unfinished")
    Path(re.search(r"`rm (\S+)`", answer["remedy"])[1]).unlink()
    assert document(world, "c", "mesh leave --dry-run")[0] == Exit.DONE
