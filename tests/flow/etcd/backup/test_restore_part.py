"""`keel mesh etcd restore` with --prefix and --only-missing."""

import io
import re
import subprocess

import pytest

from keel.entrypoints.command import main
from keel.mesh.etcd.backup import snapshots
from keel.mesh.etcd.backup.restore_record import Scope
from keel.results.errors import Exit
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.etcd.backup.restore_kit import (
    cluster,
    delete_all,
    etcd,
    fill,
    interrupt,
    put,
    restored,
    snapshot,
)
from tests.flow.growing import empty_with_a_past

world = given(empty_with_a_past)

THEN = dict.fromkeys(b"app app/changed app/gone app0 other/changed other/gone".split(), b"old")
NOW = dict.fromkeys(b"app/changed app/new other/changed other/new".split(), b"new")


def run(world, *words):
    """Returns the exit status and the notes. Unlike `typed`, a word may contain blanks."""
    notes = io.StringIO()
    status = main(words, stdout=io.StringIO(), stderr=notes, make_host=lambda *_: world.host("a"))
    return status, notes.getvalue()


def type_hint(world, notes):
    """Have a shell split the hint's command into words."""
    (command,) = re.findall("`keel (.*)`", notes)
    words = subprocess.check_output(["bash", "-c", f"printf '%s\\0' {command}"])
    return run(world, *words.decode(errors="surrogateescape").split("\0")[:-1])[0]


@pytest.fixture
def file(world):
    """A snapshot of THEN, while the cluster has NOW."""
    put(world, THEN)
    made = snapshot(world)
    delete_all(world)
    put(world, NOW)
    return made


@pytest.mark.parametrize(
    ("options", "back", "changed", "deleted"),
    [
        ("--prefix app/", "app/gone", "app/changed", "app/new"),
        ("--only-missing", "app app/gone app0 other/gone", "", ""),
        ("--prefix app/ --only-missing", "app/gone", "", ""),
        ("--prefix none", "", "", ""),
    ],
)
def test_only_the_selected_keys_are_planned_and_restored(
    world, file, options, back, changed, deleted
):
    back, changed, deleted = (names.encode().split() for names in (back, changed, deleted))
    line = f"mesh etcd restore {file} {options}"
    steps = document(world, "a", f"{line} --dry-run")[1]["steps"]
    expected = ["delete"] * len(deleted) + ["set-back"] * len(changed) + ["write-back"] * len(back)
    assert [step["subject"].encode() for step in steps] == deleted + changed + back
    assert ([step["action"] for step in steps], cluster(world).data) == (expected, NOW)
    status, answer = document(world, "a", line)
    counts = [answer[kind] for kind in ("back", "changed", "deleted")]
    assert (status, counts) == (Exit.DONE, [len(back), len(changed), len(deleted)])
    assert answer["prefix"] == (options.split()[1] if "--prefix" in options else None)
    assert answer["only_missing"] == ("--only-missing" in options)
    kept = {key: value for key, value in NOW.items() if key not in deleted}
    assert cluster(world).data == kept | dict.fromkeys(back + changed, b"old")


@pytest.mark.parametrize("prefix", [b"a b ", b"'a'", b"-a", b"a\xff", b"\xff\xff", b"a\n'\\"])
def test_a_prefix_is_literal_and_the_hint_undoes_only_that_prefix(world, prefix):
    outside = {prefix[:-1]: b"old", b"a bc": b"old", b"b": b"old"}
    put(world, outside | {prefix: b"old", prefix + b"\xff": b"old"})
    file = snapshot(world)
    delete_all(world)
    option = f"--prefix={prefix.decode(errors='surrogateescape')}"
    status, notes = run(world, "mesh", "etcd", "restore", str(file), option)
    assert (status, set(cluster(world).data)) == (Exit.DONE, {prefix, prefix + b"\xff"})
    put(world, outside)
    assert (type_hint(world, notes), cluster(world).data) == (Exit.DONE, outside)


@pytest.mark.parametrize("options", ["--prefix mistyped", "--prefix app/changed --only-missing"])
def test_a_partial_restore_with_nothing_to_do_takes_no_snapshot(world, file, options):
    before = snapshots.stored(world.host("a"))
    status, answer = document(world, "a", f"mesh etcd restore {file} {options}")
    assert (status, answer["before"]) == (Exit.DONE, None)
    assert snapshots.stored(world.host("a")) == before


def test_an_empty_prefix_is_not_taken_for_all_keys(world, file):
    status, _ = run(world, "mesh", "etcd", "restore", str(file), "--prefix", "")
    assert (status, cluster(world).data) == (Exit.USAGE, NOW)


def test_a_key_that_a_program_creates_during_the_restore_is_not_overwritten(world, file):
    node = world.net.nodes["a"]

    def write_first(text):
        if text.startswith("etcd txn"):
            cluster(world).data[b"app/gone"] = b"newest"
        return False

    node.effects.crash_on = write_first
    restored(node.host, file, scope=Scope(only_missing=True))
    assert cluster(world).data == THEN | NOW | {b"app/gone": b"newest"}


def test_only_selected_keys_with_a_lease_are_skipped_or_restored(world):
    for lease in (7, 8):
        etcd(world).grant_lease(lease, 20)
    put(world, dict.fromkeys((b"app/gone", b"app/held", b"other"), b"old"), lease=7)
    file = snapshot(world)
    delete_all(world)
    del cluster(world).leases[7]
    put(world, {b"app/held": b"new"}, lease=8)
    line = f"mesh etcd restore {file} --prefix app/ --only-missing"
    assert document(world, "a", line)[1]["skipped"] == 1
    assert document(world, "a", f"{line} --leased-keys")[1]["back"] == 1
    assert cluster(world).leased == {b"app/gone": 7, b"app/held": 8}
    assert cluster(world).leases[7] == 20


@pytest.mark.parametrize("only_missing", [False, True])
def test_the_same_command_completes_an_interrupted_restore(world, only_missing):
    held = fill(world)
    host, file = world.host("a"), snapshot(world)
    delete_all(world)
    scope = Scope(prefix=b"key-", only_missing=only_missing)
    interrupt(world, file, scope=scope)
    put(world, {b"later": b"new"})
    result = restored(host, file, scope=scope)
    assert (bool(result.interrupted), cluster(world).data) == (True, held | {b"later": b"new"})
    restored(host, result.undo, scope=Scope(prefix=b"key-"))
    assert cluster(world).data == {b"later": b"new"}


@pytest.mark.parametrize("options", [{"prefix": b"key-02"}, {"only_missing": True}])
def test_a_restore_of_other_keys_is_a_new_restore(world, options):
    fill(world)
    host, file = world.host("a"), snapshot(world)
    delete_all(world)
    interrupt(world, file)
    before = dict(cluster(world).data)
    result = restored(host, file, scope=Scope(**options))
    assert result.interrupted is None
    restored(host, result.undo)
    assert cluster(world).data == before


def test_etcd_s_limits_apply_to_the_selected_keys_only(world):
    put(world, {b"app/gone": b"old"})
    cluster(world).data[b"large"] = bytes(1_800_000)
    file = snapshot(world)
    delete_all(world)
    line = f"mesh etcd restore {file} --only-missing"
    assert document(world, "a", line)[1]["rule"] == "restore-too-large"
    assert document(world, "a", f"{line} --prefix app/")[1]["back"] == 1
