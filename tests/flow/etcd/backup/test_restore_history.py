"""`keel mesh etcd restore` with --deleted and --before."""

import re

import pytest

from keel.mesh.etcd.backup import snapshot_search, snapshots
from keel.mesh.etcd.backup.restore_record import Scope
from keel.results.errors import Exit
from keel.spec.model import Backup
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.backup.restore_kit import cluster, etcd, fill, interrupt, put, snapshot
from tests.flow.growing import empty_with_a_past
from tests.flow.reconcile.shared_settings_kit import on_terminal

world = given(empty_with_a_past)

RESTORE = "mesh etcd restore"
UNDELETE = f"{RESTORE} --deleted --prefix app/"
OLD = {b"app/1": b"old", b"app/2": b"old"}
NEW = {b"app/2": b"changed", b"app/3": b"new"}


def delete(world, *keys):
    etcd(world).write_keys((), keys)
    return cluster(world).revision


def lose_history(world):
    put(world, {b"later": b"write"})
    etcd(world).compact(cluster(world).revision)
    world.net.clock.sleep(5)


def app(world):
    return {key: value for key, value in cluster(world).data.items() if key.startswith(b"app/")}


def files(world, name="a"):
    host = world.host(name)
    return host.files.names(host.paths.snapshots)


def follow(world, error, *, on):
    """Type the last command of an error's hint, which must name the member `on`."""
    step = error["next"][-1]
    assert step["on"] == on
    name = "a" if on == "this node" else on
    command = step["command"].replace(
        "/a/var/", f"/{name}/var/"
    )  # Each fake has a root of its own.
    assert command.endswith(" --dry-run")
    return typed(world, name, command.removeprefix("keel ").removesuffix(" --dry-run"))[0]


@pytest.fixture
def mistake(world):
    """One key is newer than the snapshot, and one has changed since. All three are deleted."""
    put(world, OLD | {b"other": b"old"})
    snapshot(world)
    put(world, NEW)
    delete(world, b"other")
    return delete(world, b"app/1", b"app/2", b"app/3")


@pytest.mark.usefixtures("mistake")
@pytest.mark.parametrize("on", "abc")
def test_any_voter_recreates_the_deleted_keys_with_their_last_values(world, on):
    status, said, notes = typed(world, on, UNDELETE)
    assert (status, cluster(world).data) == (Exit.DONE, OLD | NEW)
    assert said.startswith("Restored keys from the history: recreated 3 keys, reverted 0")
    assert typed(world, on, UNDELETE)[1].startswith("Nothing to do: neither etcd's history nor")
    (undo,) = re.findall("to undo the restore, run `keel (.*?)`", "\n".join(notes))
    assert (typed(world, on, undo)[0], app(world)) == (Exit.DONE, {})


@pytest.mark.usefixtures("mistake")
def test_a_dry_run_names_the_keys_and_leaves_no_file(world):
    before = files(world)
    _, plan = document(world, "a", f"{UNDELETE} --dry-run")
    assert [step["subject"] for step in plan["steps"]] == ["app/1", "app/2", "app/3"]
    assert (files(world), app(world)) == (before, {})


@pytest.mark.usefixtures("mistake")
def test_a_key_that_a_program_has_created_again_stays(world):
    put(world, {b"app/2": b"newest"})
    typed(world, "a", UNDELETE)
    assert app(world) == OLD | NEW | {b"app/2": b"newest"}


def test_protected_keys_and_keys_with_a_lease_stay_deleted(world):
    for lease in (7, 8):
        etcd(world).grant_lease(lease, 60)
        put(world, {b"lock/%d" % lease: b"held"}, lease=lease)
    put(world, {b"/service/keel/sync": b"b", b"plain": b"value"})
    delete(world, *cluster(world).data)
    del cluster(world).leases[8]
    _, result = document(world, "a", f"{RESTORE} --deleted")
    assert (result["back"], result["skipped"], result["protected"]) == (1, 1, 1)
    typed(world, "a", f"{RESTORE} --deleted --leased-keys")
    assert sorted(cluster(world).data) == [b"lock/7", b"plain"]


def test_the_listed_revision_undoes_a_bad_write_and_the_later_ones(world):
    put(world, OLD | {b"other": b"old"})
    put(world, NEW | {b"other": b"new"})
    delete(world, b"app/1")
    before = files(world, "b")
    status, _, _ = typed(world, "b", f"{RESTORE} --prefix app/")
    assert (status, files(world, "b")) == (Exit.REFUSED, before)
    listed = re.findall(r"revision (\d+): (.*)", "\n".join(world.net.nodes["b"].console.said))
    assert [text for _, text in listed] == [
        "wrote app/1 and 1 more key",
        "wrote app/2 and 1 more key",
        "deleted app/1",
    ]
    command = f"{RESTORE} --prefix app/ --before {listed[1][0]}"
    assert (
        f"delete the key app/3 (created in revision {listed[1][0]} or later)"
        in (typed(world, "b", f"{command} --dry-run")[1])
    )
    assert typed(world, "b", command)[0] == Exit.DONE
    assert cluster(world).data == OLD | {b"other": b"new"}
    assert typed(world, "b", command)[1].startswith("Nothing to do: every key with the prefix is")


def test_a_heartbeat_does_not_hide_the_bad_write(world):
    put(world, {b"config": b"bad"})
    for number in range(30):
        put(world, {b"beat": b"%d" % number})
    typed(world, "a", RESTORE)
    assert world.host("a").console.said[-1].count("wrote ") == 4


def test_a_terminal_asks_before_later_writes_are_reverted(world):
    put(world, OLD)
    put(world, {b"app/1": b"bad"})
    line = f"{RESTORE} --before {cluster(world).revision}"
    assert (on_terminal(world, "a", line, "n\n")[0], app(world)[b"app/1"]) == (Exit.REFUSED, b"bad")


@pytest.mark.parametrize("only_key", [None, "deleted", "leased", "protected"])
def test_a_snapshot_without_the_prefix_is_not_offered(world, only_key):
    etcd(world).grant_lease(7, 600)
    if only_key:
        put(world, {b"app/lock": b"held"}, lease=7 if only_key == "leased" else 0)
    if only_key == "deleted":
        delete(world, b"app/lock")
    elif only_key == "protected":
        put(world, {b"/keel/protected/lock": b"app/lock"})
    snapshot(world)
    put(world, OLD)
    put(world, NEW)
    revision = cluster(world).revision
    lose_history(world)
    _, error = document(world, "a", f"{RESTORE} --prefix app/ --before {revision}")
    assert error["summary"].endswith("no member has a snapshot with such keys")


def test_before_with_only_missing_leaves_out_an_earlier_deletion(world):
    put(world, OLD)
    delete(world, b"app/1")
    revision = delete(world, b"app/2")
    typed(world, "a", f"{RESTORE} --before {revision} --only-missing")
    assert app(world) == {b"app/2": b"old"}


def interrupt_undelete(world):
    keys = fill(world)
    delete(world, *keys)
    interrupt(world, None, scope=Scope(only_missing=True, deleted=True))
    assert 0 < len(cluster(world).data) < len(keys)
    return keys


def follow_to_the_end(world):
    """Type each command that keel advises, until no restore is unfinished."""
    (warning,) = document(world, "a", "mesh status")[1]["warnings"]
    line = re.findall("run `keel (.*?)`", warning["remedy"])[0]
    for _ in range(4):
        status, _, notes = typed(world, "a", line)
        if status == Exit.REFUSED:
            step = document(world, "a", line)[1]["next"][-1]
            line = step["command"].removeprefix("keel ").removesuffix(" --dry-run")
        elif advised := re.findall("To finish it, run `keel (.*?)`", "\n".join(notes)):
            line = advised[0]
        else:
            assert (status, document(world, "a", "mesh status")[1]["warnings"]) == (Exit.DONE, [])
            return
    pytest.fail("the hints lead in a circle")


def test_the_same_command_completes_an_interrupted_restore_of_deleted_keys(world):
    put(world, {b"temporary": b"deleted on purpose"})
    snapshot(world)
    delete(world, b"temporary")
    lose_history(world)
    keys = interrupt_undelete(world)
    _, result = document(world, "a", f"{RESTORE} --deleted")
    assert (cluster(world).data, result["unfinished"]) == (keys, 0)
    assert document(world, "a", "mesh status")[1]["warnings"] == []


def test_a_restore_that_another_member_has_completed_is_forgotten(world):
    interrupt_undelete(world)
    typed(world, "b", f"{RESTORE} --deleted")
    assert document(world, "a", f"{RESTORE} --deleted")[1]["unfinished"] == 0


def test_an_interrupted_restore_outlasts_the_history(world):
    keys = interrupt_undelete(world)
    lose_history(world)
    follow_to_the_end(world)
    assert cluster(world).data == keys | {b"later": b"write"}


@pytest.mark.parametrize("kept_in", ["the history", "a snapshot", "an interrupted restore"])
def test_an_interrupted_restore_gives_a_later_incident_no_old_values(world, kept_in):
    keys = interrupt_undelete(world)
    newer = dict.fromkeys(sorted(keys)[10:], b"newer")
    put(world, newer)
    delete(world, *newer)
    world.net.clock.sleep(5)
    if kept_in == "a snapshot":
        snapshot(world)
    elif kept_in == "an interrupted restore":
        interrupt(world, None, scope=Scope(only_missing=True, deleted=True))
    if kept_in != "the history":
        lose_history(world)
        delete(world, b"later")  # The current history has something to recreate.
        keys[b"later"] = b"write"
    follow_to_the_end(world)
    assert cluster(world).data == keys | newer


def test_an_interrupted_restore_of_a_chosen_file_continues_with_that_file(world):
    keys = fill(world)
    file = snapshot(world)
    put(world, dict.fromkeys(keys, b"junk"))
    delete(world, *keys)
    interrupt(world, file, scope=Scope(only_missing=True, deleted=True))
    follow_to_the_end(world)
    assert cluster(world).data == keys


def test_an_interrupted_restore_of_leased_keys_outlasts_the_history(world):
    etcd(world).grant_lease(7, 7200)
    keys = fill(world)
    put(world, keys, lease=7)
    delete(world, *keys)
    interrupt(world, None, leased_keys=True, scope=Scope(only_missing=True, deleted=True))
    assert len(cluster(world).data) < len(keys)
    lose_history(world)
    delete(world, b"later")  # The current history has something to recreate.
    assert document(world, "a", f"{RESTORE} --deleted")[1]["unfinished"] == 1
    follow_to_the_end(world)
    assert cluster(world).data == keys | {b"later": b"write"}


def test_an_interrupted_restore_stays_unfinished_if_its_snapshot_cannot_be_read(world, monkeypatch):
    interrupt_undelete(world)
    monkeypatch.setattr(snapshot_search, "MAX_NAMES_BYTES", 300)
    assert document(world, "a", f"{RESTORE} --deleted")[1]["unfinished"] == 1


def test_a_snapshot_that_shows_an_empty_prefix_before_the_revision_is_the_best(world):
    put(world, OLD)
    snapshot(world)
    delete(world, *OLD)
    put(world, NEW)
    revision = cluster(world).revision
    snapshots.take(world.host("b"))
    lose_history(world)
    _, error = document(world, "a", f"{RESTORE} --prefix app/ --before {revision}")
    assert (follow(world, error, on="b"), app(world)) == (Exit.DONE, {})


def test_the_member_of_an_interrupted_restore_prefers_its_own_snapshot(world):
    revision = delete(world, *fill(world))
    interrupt(world, None, scope=Scope(before=revision))
    put(world, {b"newer": b"write"})
    snapshots.take(world.host("b"))
    lose_history(world)
    _, error = document(world, "a", f"{RESTORE} --before {revision}")
    assert follow(world, error, on="this node") == Exit.DONE
    assert document(world, "a", "mesh status")[1]["warnings"] == []


@pytest.mark.parametrize("only_missing", [False, True])
def test_the_same_command_completes_an_interrupted_undo_of_a_write(world, only_missing):
    keys = fill(world)
    revision = delete(world, *keys)
    interrupt(world, None, scope=Scope(before=revision, only_missing=only_missing))
    assert 0 < len(cluster(world).data) < len(keys)
    world.net.clock.sleep(5)
    line = f"{RESTORE} --before {revision}" + " --only-missing" * only_missing
    _, result = document(world, "a", line)
    assert (cluster(world).data, result["unfinished"]) == (keys, 0)
    typed(world, "a", f"{RESTORE} {result['before']}")
    assert cluster(world).data == {}


@pytest.mark.usefixtures("mistake")
def test_a_wrong_prefix_leaves_no_snapshot(world):
    before = files(world)
    assert typed(world, "a", f"{RESTORE} --deleted --prefix typo/")[0] == Exit.DONE
    assert files(world) == before
    assert "The history has no key that begins with 'typo/'." in world.host("a").console.said


def test_protected_keys_hide_no_snapshot(world):
    put(world, OLD)
    snapshots.take(world.host("b"))
    delete(world, *OLD)
    lose_history(world)
    put(world, {b"/service/keel/sync": b"b"})
    snapshots.take(world.host("c"))
    delete(world, b"/service/keel/sync")
    _, error = document(world, "a", f"{RESTORE} --deleted")
    assert (follow(world, error, on="b"), app(world)) == (Exit.DONE, OLD)


@pytest.mark.usefixtures("mistake")
def test_the_history_outlasts_a_refusal_whose_hint_compacts_it(world):
    world.etcd.full.add("b")
    assert typed(world, "a", UNDELETE)[0] == Exit.REFUSED
    world.etcd.full.clear()
    lose_history(world)
    snapshots.take(world.host("a"), Backup(keep=1))
    _, error = document(world, "a", UNDELETE)
    assert (follow(world, error, on="this node"), app(world)) == (Exit.DONE, OLD | NEW)


def test_without_a_history_the_hint_names_the_last_snapshot_that_has_the_keys(world):
    put(world, OLD)
    snapshot(world)
    put(world, NEW)
    snapshots.take(world.host("b"))
    delete(world, *app(world))
    lose_history(world)
    snapshots.take(world.host("c"))
    status, error = document(world, "a", f"{UNDELETE} --dry-run")
    assert (status, error["rule"]) == (Exit.REFUSED, "restore-history-gone")
    assert re.search(r"\. b has a snapshot of \S+ with 3 such keys", error["summary"])
    assert (follow(world, error, on="b"), app(world)) == (Exit.DONE, OLD | NEW)


@pytest.mark.parametrize("is_after", [False, True])
def test_a_compacted_revision_is_refused_with_the_nearest_snapshot(world, is_after):
    put(world, OLD)
    snapshots.take(world.host("b"))
    put(world, {b"app/4": b"good"})
    put(world, NEW)
    revision = cluster(world).revision
    if is_after:
        snapshots.take(world.host("c"))
    lose_history(world)
    snapshot(world)
    status, error = document(world, "a", f"{RESTORE} --prefix app/ --before {revision}")
    assert (status, "lacks the writes" in error["summary"]) == (Exit.REFUSED, not is_after)
    assert follow(world, error, on="c" if is_after else "b") == Exit.DONE
    assert app(world) == OLD | ({b"app/4": b"good"} if is_after else {})


def test_a_revision_that_does_not_exist_yet_is_refused(world):
    file = snapshot(world)
    put(world, OLD)
    put(world, NEW)
    revision = cluster(world).revision
    for words in (f"{file} --before {revision}", f"--before {revision + 2}"):
        _, error = document(world, "a", f"{RESTORE} {words}")
        assert error["rule"] == "restore-no-such-revision"


@pytest.mark.parametrize("obstacle", ["off", "damaged", "too many keys"])
def test_a_member_whose_snapshots_are_not_searched_is_named(world, obstacle, monkeypatch):
    put(world, OLD)
    file = snapshots.path(world.host("c"), snapshots.take(world.host("c")))
    delete(world, *OLD)
    lose_history(world)
    if obstacle == "off":
        world.net.nodes["c"].power_off()
    elif obstacle == "damaged":
        file.write_bytes(file.read_bytes()[:5000])
    else:
        monkeypatch.setattr(snapshot_search, "MAX_NAMES_BYTES", 300)
    status, error = document(world, "a", UNDELETE)
    assert status == Exit.REFUSED
    assert error["summary"].endswith("keel could not search all snapshots of c")
    assert [step["on"] for step in error["next"]] == ["c"]


@pytest.mark.parametrize(
    "words", ["--before 0", "--before -1", "--before x", "--deleted --before 5", "--key /k"]
)
def test_options_that_make_no_sense_are_usage_errors(world, words):
    assert typed(world, "a", f"{RESTORE} {words}")[0] == Exit.USAGE
