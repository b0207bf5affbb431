"""A snapshot that etcdutl accepts, but that a restore could not read."""

import pytest

from keel.mesh.etcd.backup import daily, retention, snapshots
from keel.results.errors import Exit
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.doctor.doctor_kit import diagnosis
from tests.flow.etcd.backup.copies_kit import COMMAND, far_from
from tests.flow.etcd.backup.restore_kit import cluster, fill, live_on, restored, snapshot
from tests.flow.etcd.backup.snapshots_kit import pass_day, taken, wants
from tests.flow.faults.stories_reset import die
from tests.flow.growing import three_in_a_cluster

world = given(three_in_a_cluster)

NOW = "mesh etcd backup now"


@pytest.fixture
def far(world, tmp_path_factory):
    return far_from(world, "a", tmp_path_factory.mktemp("far"))


def add_unknown_record(world):
    """A record with a value but no key. No range of keys includes it."""
    cluster(world).data[b""] = b"unknown"


def warnings(world):
    world.tend("a")
    return [one["code"] for one in document(world, "a", "mesh status")[1]["warnings"]]


def listed(world):
    return document(world, "a", "mesh etcd backup list")[1]["snapshots"]


def test_backup_now_keeps_the_snapshot_and_warns_until_a_snapshot_is_readable(world):
    add_unknown_record(world)
    status, answer = document(world, "a", NOW)
    assert (status, answer["readable"]) == (Exit.INCOMPLETE, False)
    newest, earlier = listed(world)
    assert (newest["path"], earlier["problem"]) == (answer["path"], None)
    assert answer["path"] in newest["problem"]
    assert "snapshot-unreadable" in warnings(world)
    found = {(one["check"], one["code"]) for one in diagnosis(world)["findings"]}
    assert ("copies", "snapshot-unreadable") in found
    del cluster(world).data[b""]
    status, answer = document(world, "a", NOW)
    assert (status, answer["readable"]) == (Exit.DONE, True)
    assert "snapshot-unreadable" not in warnings(world)


def test_the_daily_snapshot_is_read_and_is_not_taken_again_and_again(world):
    add_unknown_record(world)
    pass_day(world)
    assert "snapshot-unreadable" in warnings(world)
    assert len(taken(world)) == 2


def test_the_snapshot_before_a_change_is_read(world):
    add_unknown_record(world)
    daily.before_change(world.host("a"))
    assert "snapshot-unreadable" in warnings(world)


def test_the_snapshot_of_a_survivor_is_read_and_does_not_stop_the_reset(world):
    add_unknown_record(world)
    world.etcd.write_logs()
    die(world, *"bc")
    assert typed(world, "a", "mesh etcd reset --dead b --dead c")[0] == Exit.DONE
    assert listed(world)[0]["problem"]


def test_the_last_readable_snapshot_outlives_the_limits(world):
    wants(world, "{keep: 1}")
    readable = taken(world)[0]
    add_unknown_record(world)
    for _ in range(3):
        world.net.clock.sleep(60)
        typed(world, "a", NOW)
        assert taken(world)[1:] == [readable]
    del cluster(world).data[b""]
    for _ in range(2):
        world.net.clock.sleep(60)
        typed(world, "a", NOW)
    assert len(taken(world)) == 1


def test_the_last_readable_snapshot_is_not_deleted_for_space(world):
    add_unknown_record(world)
    typed(world, "a", NOW)
    kept = taken(world)
    size = snapshots.etcd_status(world.host("a")).db_size_bytes
    world.net.nodes["a"].machine.free = retention.ETCD_BYTES + 2 * size - 1
    assert document(world, "a", NOW)[1]["rule"] == "snapshot-no-room"
    assert taken(world) == kept


def test_its_copies_are_marked_and_displace_no_readable_copy(world, far):
    wants(world, f"{{keep: 1, copies: [{far.spec}, {COMMAND}]}}")
    pass_day(world)
    in_directory, by_command = far.files(), dict(far.took)
    add_unknown_record(world)
    for _ in range(8):
        world.net.clock.sleep(86400)
        typed(world, "a", f"{NOW} --if-due")
    (name,) = far.files().keys() - in_directory.keys()
    assert "_unreadable-" in name
    newest = snapshots.path(world.host("a"), taken(world)[0])
    opened = world.node("a").root / "opened.db"
    copy = opened.with_name("copy")
    copy.write_bytes(far.files()[name])
    line = f"{copy} --key {world.recovery_key()} --to {opened}"
    assert typed(world, "a", f"mesh etcd backup open {line}")[0] == 0
    assert opened.read_bytes() == newest.read_bytes()
    assert in_directory.items() < far.files().items()
    assert by_command.items() < far.took.items()


def test_a_restore_writes_nothing_if_it_could_not_be_undone(world):
    held = fill(world)
    host, file = world.host("a"), snapshot(world)
    live_on(world)
    add_unknown_record(world)
    before = dict(cluster(world).data)
    status, answer = document(world, "a", f"mesh etcd restore {file}")
    assert (status, answer["rule"]) == (Exit.INCOMPLETE, "restore-no-undo")
    assert (cluster(world).data, snapshots.protected(host)) == (before, set())
    assert not host.paths.unfinished_restore.exists()
    assert "--without-undo" in answer["remedy"]
    status, _, notes = typed(world, "a", f"mesh etcd restore {file} --without-undo")
    assert (status, cluster(world).data) == (Exit.DONE, held | {b"": b"unknown"})
    assert not [note for note in notes if "`keel mesh etcd restore" in note]


def test_a_restore_without_differences_needs_no_undo(world):
    file = snapshot(world)
    add_unknown_record(world)
    assert not restored(world.host("a"), file).survey.writes


def test_a_snapshot_that_is_not_read_in_time_is_kept_but_does_not_count_as_readable(world):
    fill(world)

    def slow(raw):
        world.net.clock.sleep(200)
        return raw

    world.etcd.spoil_snapshot = slow
    snapshots.take(world.host("a"), timeout_seconds=120.0)
    assert listed(world)[0]["problem"]
