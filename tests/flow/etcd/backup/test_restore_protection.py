"""A restore leaves alone the keys that describe the present."""

import re

import pytest

from keel.mesh.etcd.backup import restore
from keel.results.errors import Exit
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.backup.restore_kit import cluster, delete_all, etcd, put, restored, snapshot
from tests.flow.growing import empty_with_a_past

world = given(empty_with_a_past)

DECLARATION = b"/keel/protected/mine"
SYNC = b"/service/keel/sync"


def steps(world, line):
    plan = document(world, "a", f"{line} --dry-run")[1]
    return [(step["action"], step["subject"]) for step in plan["steps"]]


@pytest.mark.parametrize("options", ["", "--leased-keys", "--only-missing", "--prefix /service/"])
@pytest.mark.parametrize("prefix", [b"/service/keel/", b"/service/mine/"])
def test_protected_keys_are_neither_reverted_nor_deleted_nor_recreated(world, prefix, options):
    put(world, dict.fromkeys((prefix + b"sync", prefix + b"gone", b"/service/other"), b"old"))
    line = f"mesh etcd restore {snapshot(world)} {options}"
    delete_all(world)
    now = {prefix + b"sync": b"new", prefix + b"new": b"new", DECLARATION: b"/service/mine/"}
    put(world, now)
    assert ("keep", prefix.decode()) in steps(world, line)
    status, _, notes = typed(world, "a", line)
    assert (status, cluster(world).data) == (Exit.DONE, now | {b"/service/other": b"old"})
    assert f"protected prefix {prefix.decode()} unchanged" in " ".join(notes)


@pytest.mark.parametrize(
    ("prefix", "overrides"),
    [("/service/keel", False), ("/service/keel/", True), ("/service/keel/sync", True)],
)
def test_only_a_prefix_at_or_below_the_protected_one_overrides(world, prefix, overrides):
    put(world, {SYNC: b"old", DECLARATION: b"/service/"})  # the outer prefix is always overridden
    line = f"mesh etcd restore {snapshot(world)} --prefix {prefix}"
    put(world, {SYNC: b"new"})
    assert steps(world, line)[0][0] == ("override" if overrides else "keep")
    assert document(world, "a", line)[1]["protected"] == (0 if overrides else 1)
    assert cluster(world).data[SYNC] == (b"old" if overrides else b"new")


@pytest.mark.parametrize("options", ["", "--prefix /keel/protected/", "--leased-keys"])
def test_no_restore_reverts_a_declaration(world, options):
    put(world, {DECLARATION: b"old/"})
    file = snapshot(world)
    now = {DECLARATION: b"new/", DECLARATION + b"2": b"second/"}
    put(world, now)
    _, text, _ = typed(world, "a", f"mesh etcd restore {file} {options}")
    assert text == "Nothing to do: only protected keys differ from the snapshot."
    assert cluster(world).data == now


def test_a_prefix_that_is_too_short_gets_a_hint_with_the_whole_prefix(world):
    put(world, {DECLARATION: b"/shop/", b"/shop/key": b"old"})
    line = f"mesh etcd restore {snapshot(world)}"
    put(world, {b"/shop/key": b"new"})
    assert "--prefix" not in " ".join(typed(world, "a", line)[2])
    notes = " ".join(typed(world, "a", f"{line} --prefix /shop")[2])
    (option,) = re.findall(r"--prefix=\S+", notes)
    typed(world, "a", f"{line} {option}")
    assert cluster(world).data[b"/shop/key"] == b"old"


def test_an_empty_cluster_obeys_and_gets_the_snapshot_s_declaration(world):
    put(world, {DECLARATION: b"app/state/", b"app/state/primary": b"a", b"app/data": b"old"})
    file = snapshot(world)
    delete_all(world)
    typed(world, "a", f"mesh etcd restore {file} --prefix app/")
    assert set(cluster(world).data) == {b"app/data"}
    typed(world, "a", f"mesh etcd restore {file}")
    assert set(cluster(world).data) == {b"app/data", DECLARATION}


def test_an_empty_value_withdraws_a_declaration(world):
    put(world, {DECLARATION: b"app/", b"app/key": b"old"})
    file = snapshot(world)
    put(world, {DECLARATION: b"", b"app/key": b"new"})
    restored(world.host("a"), file)
    assert cluster(world).data == {DECLARATION: b"", b"app/key": b"old"}


def test_a_prefix_that_is_declared_during_the_question_is_protected(world):
    file = snapshot(world)
    put(world, {b"app/key": b"new", b"other": b"new"})

    def declare(survey):
        etcd(world, "b").put(DECLARATION, b"app/")
        return True

    restore.restore(world.host("a"), restore.Request(file=file), declare)
    assert set(cluster(world).data) == {DECLARATION, b"app/key"}


def test_the_plan_names_only_the_first_prefixes(world):
    prefixes = [b"app%02d/" % number for number in range(30)]
    put(world, {DECLARATION + prefix: prefix for prefix in prefixes})
    line = f"mesh etcd restore {snapshot(world)}"
    put(world, dict.fromkeys(prefixes, b"new"))
    assert steps(world, line)[19:] == [("keep", "app19/"), ("keep", "other prefixes")]


@pytest.mark.parametrize("ending", [b"\n", b"\r\n"])
def test_a_declaration_from_a_pipe_or_a_file_protects_its_prefix(world, ending):
    put(world, {DECLARATION: b"app/" + ending, b"app/key": b"old"})
    file = snapshot(world)
    put(world, {b"app/key": b"new"})
    restored(world.host("a"), file)
    assert cluster(world).data[b"app/key"] == b"new"
