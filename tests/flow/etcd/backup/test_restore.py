"""`keel mesh etcd restore` restores the keys of a snapshot, in the same mesh or in a new mesh."""

import io
import itertools
import re
from pathlib import Path

import pytest

from keel.cli.etcd import restore as cli_restore
from keel.mesh.etcd.backup import restore, retention, snapshots
from keel.ports.etcd import KeyValue
from keel.ports.snapshots import Selection
from keel.results.errors import EtcdError, LockHeld, Refused
from keel.spec.model import Backup
from tests.cli.typed import Typed, streams
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.backup.restore_kit import (
    cluster,
    etcd,
    fill,
    live_on,
    refusal,
    restored,
    snapshot,
)
from tests.flow.growing import empty_with_a_past
from tests.flow.held import codes, warned
from tests.flow.world import World
from tests.raises import raises

world = given(empty_with_a_past)

UNCHANGED = "Nothing to do: the cluster already has the snapshot's data."


def interrupt(world, file, *, after):
    """Kill the restore after this many transactions."""
    node, seen = world.net.nodes["a"], itertools.count(1)
    node.effects.crash_on = lambda text: text.startswith("etcd txn") and next(seen) > after
    assert node.dies(lambda: restored(node.host, file))
    node.new_life()


def announced_undo(host):
    """The snapshot that the last message names as the way to undo the restore."""
    message = host.console.said[-1]
    match = re.fullmatch(r"The snapshot (\S+) has the data from before the restore\.", message)
    return Path(match[1])


def test_a_restore_returns_every_key_to_its_value_in_the_snapshot(world):
    held = fill(world)
    file = snapshot(world)
    live_on(world)
    report = cli_restore.restore.run(world.host("a"), file=file, dry_run=False)
    assert report.text == (
        "Restored the snapshot: recreated 150 keys, reverted 100 keys and deleted 2 keys."
    )
    assert cluster(world).data == held
    assert cli_restore.restore.run(world.host("a"), file=file, dry_run=False).text == UNCHANGED


def test_the_file_being_restored_is_not_deleted_to_free_disk_space(world):
    """An interrupted restore needs that file again."""
    host = world.host("a")
    host.files.remove(host.paths.snapshots)
    fill(world)
    file = snapshot(world)
    snapshot(world)
    needed = retention.ETCD_BYTES + 2 * etcd(world).status().db_size_bytes
    world.net.nodes["a"].machine.free = needed - 1
    with raises(Refused, "snapshot-no-room"):
        restored(host, file)
    assert file.exists()


def test_the_file_of_an_interrupted_restore_is_not_pruned(world):
    fill(world)
    file = snapshot(world)
    live_on(world)
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith("etcd txn")
    assert node.dies(lambda: restored(node.host, file))
    node.new_life()
    wanted = Backup(keep=2)
    for _ in range(3):
        world.net.clock.sleep(86400)
        snapshots.take(node.host, wanted)
    assert file.exists()
    restored(node.host, file)
    snapshots.take(node.host, wanted)
    assert not file.exists()


@pytest.mark.parametrize("dry_run", [False, True])
def test_a_second_restore_on_the_same_node_is_refused(world, dry_run):
    """Both commands would use the same directory for an unpacked snapshot."""
    fill(world)
    file, host = snapshot(world), world.host("a")
    refused = []

    def in_between(text):
        if text.startswith("run etcdctl"):
            with pytest.raises(LockHeld):
                cli_restore.restore.run(host, file=file, dry_run=dry_run)
            refused.append(text)
        return False

    world.net.nodes["a"].effects.crash_on = in_between
    restored(host, file)
    assert refused


def test_a_dry_run_lists_the_newer_keys_and_changes_nothing(world):
    fill(world)
    file = snapshot(world)
    live_on(world)
    before = dict(cluster(world).data)
    lines = cli_restore.restore.run(world.host("a"), file=file, dry_run=True).text.splitlines()
    assert lines[:4] == [
        "Dry run: nothing was changed. This command would:",
        "  - delete the key a (created after the snapshot)",
        "  - delete the key z\\xff (created after the snapshot)",
        "  - revert the key key-0200 (changed after the snapshot)",
    ]
    assert lines[-2:] == [
        "  - revert 80 more keys (changed after the snapshot)",
        "  - recreate 150 keys (deleted after the snapshot)",
    ]
    assert cluster(world).data == before
    restored(world.host("a"), file)
    report = cli_restore.restore.run(world.host("a"), file=file, dry_run=True)
    assert report.text == "Dry run: nothing was changed. There is nothing to do."


def test_a_new_mesh_gets_the_old_data(world, tmp_path):
    held = fill(world)
    file = snapshot(world)
    other = World(tmp_path / "new")
    other.cluster("abc")
    restored(other.host("b"), file)
    assert cluster(other).data == held


def test_a_killed_restore_is_completed_by_running_it_again(world):
    held = fill(world)
    file = snapshot(world)
    live_on(world)
    node = world.net.nodes["a"]
    for number in range(1, 4):
        seen = 0

        def dies(text, last=number):
            nonlocal seen
            seen += text.startswith("etcd ")
            return seen == last

        node.effects.crash_on = dies
        assert node.dies(lambda: restored(node.host, file))
        node.new_life()
    restored(node.host, file)
    assert cluster(world).data == held


def test_large_values_are_read_and_written_a_few_at_a_time(world):
    api = etcd(world)
    for number in range(4):
        api.put(b"large %d" % number, bytes(900_000))
    held = dict(cluster(world).data)
    file = snapshot(world)
    for key in held:
        api.put(key, b"x" * 900_000)
    restored(world.host("a"), file)
    assert cluster(world).data == held


def test_writes_are_retried_during_an_election_until_a_timeout(world):
    held = fill(world)
    file = snapshot(world)
    live_on(world)
    world.etcd.refusals["txn"] = 1000
    with pytest.raises(EtcdError, match="unhealthy"):
        restored(world.host("a"), file)
    world.etcd.refusals["txn"], world.etcd.lost_answers["txn"] = 3, 1
    restored(world.host("a"), file)
    assert cluster(world).data == held


def test_a_restore_can_be_undone(world):
    fill(world)
    file = snapshot(world)
    live_on(world)
    before = dict(cluster(world).data)
    aside = restored(world.host("a"), file).undo
    restored(world.host("a"), aside)
    assert cluster(world).data == before


def test_the_snapshot_that_undoes_a_restore_is_not_pruned(world):
    fill(world)
    host, file = world.host("a"), snapshot(world)
    live_on(world)
    undo = restored(host, file).undo
    restored(host, file)  # changes nothing
    (host.paths.snapshots / "20261232T010000Z.db").touch()  # an invalid date
    snapshots.take(host, Backup(keep=1))
    assert (undo.exists(), file.exists()) == (True, False)


@pytest.mark.parametrize("written", [0, 1, 2])
def test_after_an_interruption_the_first_snapshot_still_undoes_the_restore(world, written):
    held = fill(world)
    host, file = world.host("a"), snapshot(world)
    live_on(world)
    before = dict(cluster(world).data)
    interrupt(world, file, after=written)
    named = announced_undo(host)
    interrupt(world, file, after=0)
    for _ in range(3):
        world.net.clock.sleep(86400)
        snapshots.take(host, Backup(keep=1))
    etcd(world).put(b"days later", b"x")
    result = restored(host, file)
    assert (result.undo, cluster(world).data) == (named, held)
    snapshots.take(host, Backup(keep=1))
    with host.open_snapshot(result.interrupted, result.interrupted, Selection()) as keys:
        assert b"days later" in {found.key for found in keys}
    assert restored(host, named).undo != named
    assert cluster(world).data == before


def test_a_restore_of_another_file_is_undone_by_a_new_snapshot(world):
    fill(world)
    host, file = world.host("a"), snapshot(world)
    live_on(world)
    interrupt(world, file, after=1)
    first = str(announced_undo(host))
    other = snapshot(world)
    etcd(world).put(b"later", b"x")
    before = dict(cluster(world).data)
    result = restored(host, other)
    assert result.interrupted is None
    assert any("and was interrupted" in line and first in line for line in host.console.said)
    restored(host, result.undo)
    assert cluster(world).data == before


def test_a_restore_that_dies_after_its_last_write_is_undone_by_the_first_snapshot(world):
    fill(world)
    node, file = world.net.nodes["a"], snapshot(world)
    etcd(world).put(b"new", b"x")
    node.effects.crash_on = lambda text: text.startswith("etcd answer txn")
    assert node.dies(lambda: restored(node.host, file))
    node.new_life()
    _, out, err = typed(world, "a", f"mesh etcd restore {file}")
    assert out == UNCHANGED
    assert typed(world, "a", re.search("`keel (.*)`", err[-1])[1])[0] == 0
    assert cluster(world).data[b"new"] == b"x"


@pytest.mark.parametrize("way_out", ["repeat", "undo", "keep"])
def test_the_status_warns_until_an_interrupted_restore_is_settled(world, way_out):
    fill(world)
    host, file = world.host("a"), snapshot(world)
    live_on(world)
    interrupt(world, file, after=1)
    (warning,) = (one for one in warned(world) if one["code"] == "restore-unfinished")
    if way_out == "keep":
        Path(re.search(r"`rm (\S+)`", warning["remedy"])[1]).unlink()
    else:
        undo = Path(re.search(r"snapshot (/\S+)", warning["text"])[1])
        restored(host, undo if way_out == "undo" else file)
    assert "restore-unfinished" not in codes(world)


def test_a_damaged_record_of_an_interrupted_restore_is_refused(world):
    fill(world)
    host, file = world.host("a"), snapshot(world)
    live_on(world)
    interrupt(world, file, after=1)
    host.paths.unfinished_restore.write_text("{")
    assert "restore-unfinished" in codes(world)
    source, target = re.search(r"`mv (\S+) (\S+)`", refusal(world, file)).groups()
    Path(source).rename(target)
    restored(host, file)


def test_a_value_that_etcd_would_reject_is_found_before_the_first_write(world):
    fill(world)
    cluster(world).data[b"zz large"] = bytes(1_800_000)
    file = snapshot(world)
    live_on(world)
    del cluster(world).data[b"zz large"]
    said = refusal(world, file)
    assert "the key zz large" in said
    assert "ETCD_MAX_REQUEST_BYTES=2097152" in said


def test_a_lowered_limit_of_operations_is_found_before_the_first_write(world):
    fill(world)
    file = snapshot(world)
    live_on(world)
    world.etcd.max_operations = 10
    assert "ETCD_MAX_TXN_OPS=128" in refusal(world, file)


@pytest.mark.parametrize(
    ("used", "free", "hint"), [(63, 0, "etcd.quota_mb to 8"), (1, 62, "keel mesh etcd defrag")]
)
def test_a_full_quota_on_any_member_is_found_before_the_first_write(world, used, free, hint):
    fill(world)
    file = snapshot(world)
    live_on(world)
    world.etcd.quotas["c"], world.etcd.used, world.etcd.free["c"] = 64 << 20, used << 20, free << 20
    said = refusal(world, file)
    assert "MB on c, but the quota is 64 MB" in said
    assert hint in said


@pytest.mark.parametrize(
    ("name", "problem"), [("a", "a new snapshot needs"), ("b", "of disk space on b")]
)
def test_a_full_disk_on_any_member_is_found_before_the_first_write(world, name, problem):
    fill(world)
    file = snapshot(world)
    live_on(world)
    world.net.nodes[name].machine.free = 1 << 20
    assert problem in refusal(world, file)


@pytest.mark.parametrize(("alarm", "hint"), [("full", "etcd defrag"), ("corrupt", "mesh status")])
def test_an_alarm_is_found_before_the_first_write(world, alarm, hint):
    fill(world)
    file = snapshot(world)
    live_on(world)
    getattr(world.etcd, alarm).add("b")
    assert hint in refusal(world, file)


def test_a_member_that_is_down_does_not_prevent_a_restore(world):
    held = fill(world)
    file = snapshot(world)
    live_on(world)
    world.net.nodes["c"].power_off()
    restored(world.host("a"), file)
    assert cluster(world).data == held
    messages = world.host("a").console.said
    assert "Cannot query etcd on c, so the quota of c is not checked." in messages


def change_of_leader(world):
    """Take a snapshot with a leader's key. Then its lease expires, and another client leads."""
    api = etcd(world)
    api.grant_lease(7, 20)
    api.write_keys([KeyValue(key=key, value=b"old", lease=7) for key in (b"lead/7", b"lock")], ())
    api.write_keys([KeyValue(key=b"plain"), KeyValue(key=b"taken")], ())
    file = snapshot(world)
    del cluster(world).leases[7]
    api.grant_lease(9, 20)
    keys = [KeyValue(key=key, value=b"new", lease=9) for key in (b"lead/9", b"lock", b"taken")]
    api.write_keys(keys, (b"lead/7", b"plain"))
    return file


def test_leased_keys_are_skipped_and_the_plan_says_so(world):
    file = change_of_leader(world)
    plan = typed(world, "a", f"mesh etcd restore {file} --dry-run")[1].splitlines()
    assert plan[1:] == [
        "  - recreate 1 key (deleted after the snapshot)",
        "  - skip 4 keys with a lease (see --leased-keys)",
    ]
    _, result = document(world, "a", f"mesh etcd restore {file}")
    assert (result["back"], result["changed"], result["deleted"], result["skipped"]) == (1, 0, 0, 4)
    assert cluster(world).leased == {b"lead/9": 9, b"lock": 9, b"taken": 9}
    assert cluster(world).leases == {9: 20}


def test_on_request_leased_keys_are_restored_with_their_ttl(world):
    file = change_of_leader(world)
    _, _, err = typed(world, "a", f"mesh etcd restore {file} --leased-keys")
    assert cluster(world).leased == {b"lead/7": 7, b"lock": 7}
    assert cluster(world).leases[7] == 20
    typed(world, "a", re.search("`keel (.*)`", err[-1])[1])
    assert cluster(world).leased == {b"lead/9": 9, b"lock": 9, b"taken": 9}


def test_a_lease_that_expires_just_before_the_write_is_granted_again(world):
    file, expired = change_of_leader(world), []

    def expire_once(text):
        if text.startswith("etcd txn") and not expired:
            expired.append(cluster(world).leases.pop(7))
        return False

    world.net.nodes["a"].effects.crash_on = expire_once
    restored(world.host("a"), file, leased_keys=True)
    assert (expired, cluster(world).leased) == ([20], {b"lead/7": 7, b"lock": 7})


def test_the_plan_calls_every_deletion_delete_and_prints_no_control_characters(world):
    file = snapshot(world)
    fill(world, 50)
    etcd(world).put(b"\x1b[2J\n", b"x")
    steps = document(world, "a", f"mesh etcd restore {file} --dry-run")[1]["steps"]
    assert {step["action"] for step in steps} == {"delete"}
    lines = typed(world, "a", f"mesh etcd restore {file} --dry-run")[1].splitlines()
    assert lines[1].startswith("  - delete the key \\x1b[2J\\n (")
    assert lines[-1].startswith("  - delete 31 more keys (")


@pytest.mark.parametrize(
    ("stdin", "option", "asked", "status"),
    [
        (Typed("y\n"), "", True, 0),
        (Typed(" YES\r\n"), "", True, 0),
        (Typed("n\n"), "", True, 3),
        (Typed("\n"), "", True, 3),
        (Typed(""), "", True, 3),
        (Typed(""), "--yes", False, 0),
        (io.StringIO("n\n"), "", False, 0),
    ],
)
def test_on_a_terminal_a_restore_that_deletes_asks_first(world, stdin, option, asked, status):
    host, file, screen = world.host("a"), snapshot(world), io.StringIO()
    etcd(world).put(b"new", b"x")
    names = host.files.names(host.paths.snapshots)
    with streams(stdin, screen):
        assert typed(world, "a", f"mesh etcd restore {file} {option}")[0] == status
    assert ("deletes 1 key. Continue?" in screen.getvalue()) == asked
    assert (b"new" in cluster(world).data) == bool(status)
    assert (host.files.names(host.paths.snapshots) == names) == bool(status)


def test_a_restore_that_deletes_nothing_does_not_ask(world):
    fill(world)
    file = snapshot(world)
    etcd(world).write_keys([KeyValue(key=b"key-0001")], [b"key-0002"])
    with streams(Typed("n\n")):
        assert typed(world, "a", f"mesh etcd restore {file}")[0] == 0


def test_the_question_is_repeated_if_keys_were_created_while_it_was_open(world):
    host, file, asked = world.host("a"), snapshot(world), []
    etcd(world).put(b"first", b"x")

    def confirm(survey):
        asked.append(survey.counts["deleted"])
        etcd(world).put(b"meanwhile", b"x")
        return True

    restore.restore(host, restore.Request(file=file), confirm)
    assert asked == [1, 2]


def test_json_has_the_full_name_of_a_key(world):
    file, key = snapshot(world), 300 * "k" + "\n"
    etcd(world).put(key.encode(), b"x")
    _, found = document(world, "a", f"mesh etcd restore {file} --dry-run")
    assert [step["subject"] for step in found["steps"]] == [key]


def test_a_new_cluster_keeps_the_newest_snapshot_of_the_old_one(world):
    host = world.host("a")
    older, newest = snapshot(world), snapshot(world)
    cluster(world).id += 1
    for _ in range(3):
        world.net.clock.sleep(86400)
        snapshots.take(host, Backup(keep=1))
    assert (older.exists(), newest.exists(), len(snapshots.stored(host))) == (False, True, 2)
