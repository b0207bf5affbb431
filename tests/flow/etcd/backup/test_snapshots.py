"""Snapshots of etcd's data. Each member takes one a day and keeps seven. A removal takes
another."""

import errno
import json
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

from keel.cli.etcd import backup as cli_backup
from keel.entrypoints.command import plan_command
from keel.mesh.etcd.backup import compare, daily, snapshots
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding import status_warnings
from keel.mesh.monitoring.observing import status
from keel.results.errors import (
    DiskTrouble,
    EtcdError,
    Refused,
)
from keel.results.outcome import Result
from keel.values.types import LOCALHOST
from tests.flow.arranged import given
from tests.flow.etcd.backup.snapshots_kit import pass_day, step, taken, wants
from tests.flow.growing import three_in_a_cluster
from tests.raises import raises

DAY = 24 * 3600.0


world = given(three_in_a_cluster)


def test_every_member_takes_a_daily_snapshot_at_a_different_time(world):
    begun = {name: len(taken(world, name)) for name in "abc"}
    assert begun == {"a": 1, "b": 1, "c": 1}
    pass_day(world)
    pass_day(world)
    newest = [taken(world, name)[0] for name in "abc"]
    assert [len(taken(world, name)) for name in "abc"] == [3, 3, 3]
    assert min(abs(one - other) for one in newest for other in newest if one != other) > timedelta(
        hours=6
    )


def test_seven_snapshots_are_kept_with_their_revision_and_number_of_keys(world):
    host = world.host("a")
    etcd = host.etcd_at(LOCALHOST)
    for number in range(9):
        etcd.put(b"key %d" % number, b"value")
        daily.take(host, world.spec("a"))
        world.net.clock.sleep(60)
    times = taken(world)
    assert len(times) == 7
    note = snapshots.load_note(host, times[0])
    assert (note.keys, note.revision) == (9, etcd.count_keys().revision)
    names = {path.name for path in host.paths.snapshots.iterdir()} - {"daily.json"}
    assert len(names) == 2 * 7  # the snapshots and their notes


def test_a_snapshot_with_a_wrong_checksum_is_not_kept(world):
    before = taken(world)
    for spoil in (lambda raw: bytes([raw[0] ^ 1]) + raw[1:], lambda raw: raw[:-512]):
        world.etcd.spoil_snapshot = spoil
        with pytest.raises(Refused, match="checksum") as caught:
            daily.take(world.host("a"), world.spec("a"))
        assert caught.value.rule == "snapshot-damaged"
    assert taken(world) == before


def test_a_snapshot_that_etcdutl_cannot_read_is_refused(world):
    host = world.host("a")
    proc = world.net.nodes["a"].proc
    proc.answers["etcdutl", "snapshot", "status"] = b'{"revision":0,"totalKey":0}'
    note = snapshots.load_note(host, daily.take(host, world.spec("a")))
    assert note.revision == host.etcd_at(LOCALHOST).count_keys().revision
    proc.answers["etcdutl", "snapshot", "status"] = b"{}"
    with pytest.raises(Refused, match="etcdutl did not report a revision"):
        daily.take(host, world.spec("a"))


def test_a_failure_is_a_warning_until_a_snapshot_succeeds(world):
    world.net.nodes["a"].machine.free = 100 << 20
    pass_day(world)
    with pytest.raises(Refused, match="needs 512 MB of disk space"):
        step(world)
    world.tend("a")
    seen, etcd = status.collect_all(State(world.host("a"), spec=world.spec("a")))
    found = status_warnings.warnings(world.spec("a"), seen, etcd, world.net.clock.now())
    assert ("snapshot-failed", "warning") in [(one.code, one.severity) for one in found]
    world.net.nodes["a"].machine.free = 10 << 30
    pass_day(world, hours=1)
    assert step(world).result is Result.NOTHING


def test_on_a_full_disk_the_snapshot_s_own_refusal_is_raised(world, monkeypatch):
    def write(path, *_, **__):
        raise DiskTrouble(path, errno.ENOSPC)

    host, spec = world.host("a"), world.spec("a")
    world.net.nodes["a"].machine.free = 0
    monkeypatch.setattr(host.files, "write", write)
    with pytest.raises(Refused, match="needs 512 MB of disk space"):
        daily.take(host, spec)


def test_a_failed_snapshot_is_retried_after_an_hour(world):
    node = world.net.nodes["a"]
    node.machine.free = 100 << 20
    pass_day(world)
    failure = node.host.load(daily.Failure, node.host.paths.snapshot_failure)
    assert failure is not None
    for _ in range(5):
        world.net.clock.sleep(300)
        with pytest.raises(Refused):
            step(world)
    assert node.host.load(daily.Failure, node.host.paths.snapshot_failure) == failure
    pass_day(world, hours=1)
    again = node.host.load(daily.Failure, node.host.paths.snapshot_failure)
    assert again.time > failure.time


def test_no_snapshot_is_pruned_during_a_corruption_alarm(world):
    host = world.host("a")
    for _ in range(7):
        daily.take(host, world.spec("a"))
    kept = taken(world)
    world.etcd.corrupt.add("b")
    world.etcd.check()
    daily.take(host, world.spec("a"))
    assert set(kept) < set(taken(world))


def test_a_member_with_corrupt_data_takes_no_snapshot(world):
    """An operator would restore the newest snapshot."""
    before = taken(world)
    world.etcd.corrupt.add("a")
    world.etcd.check()
    with pytest.raises(Refused, match="this member is corrupt"):
        daily.take(world.host("a"), world.spec("a"))
    assert taken(world) == before


def test_the_next_snapshot_removes_the_file_of_an_interrupted_snapshot(world):
    node = world.net.nodes["a"]
    before = taken(world)
    node.effects.crash_on = lambda text: text.startswith("run etcdutl")
    assert node.dies(lambda: daily.take(node.host, world.spec("a")))
    node.new_life()
    assert taken(world) == before
    (node.paths.snapshots / "notes of the operator").write_text("mine")
    daily.take(node.host, world.spec("a"))
    names = [path.name for path in node.paths.snapshots.iterdir()]
    assert not [name for name in names if name.endswith(".new")]
    assert "notes of the operator" in names


def test_the_file_of_an_interrupted_snapshot_is_removed_before_the_space_check(world):
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith("run etcdutl")
    assert node.dies(lambda: daily.take(node.host, world.spec("a")))
    node.new_life()
    (left,) = node.paths.snapshots.glob("*.new")
    node.machine.free_bytes = lambda _: (100 << 20) if left.exists() else (10 << 30)
    assert daily.take(node.host, world.spec("a")) in taken(world)


def test_a_dry_run_that_is_refused_leaves_nothing_behind(world):
    host = world.host("a")
    host.files.remove(host.paths.snapshots)
    world.net.nodes["a"].machine.free = 100 << 20
    with pytest.raises(Refused, match="needs 512 MB of disk space"):
        world.plan("a", daily.take)
    assert host.load(daily.Failure, host.paths.snapshot_failure) is None
    assert not host.files.exists(host.paths.snapshots)


def test_a_member_is_removed_only_after_a_snapshot(world):
    before = taken(world)
    world.remove("a", "c")
    assert len(taken(world)) == len(before) + 1
    lines = world.net.nodes["a"].console.said
    assert any(text.startswith("Saved etcd's data to ") for text in lines)


def test_a_removal_continues_if_the_snapshot_fails_and_reports_that(world):
    world.net.nodes["a"].machine.free = 100 << 20
    world.remove("a", "c")
    lines = world.net.nodes["a"].console.said
    (note,) = [text for text in lines if text.startswith("Continuing without a new snapshot")]
    assert "The newest snapshot is from 20" in note
    assert world.loaded("a").view.by_address(world.loaded("c").address) is None


def test_a_node_without_etcd_takes_no_snapshot(fresh):
    fresh.mesh("ab")
    assert step(fresh).text == (
        "no snapshot is due, because this node has not joined an etcd cluster"
    )
    daily.before_change(fresh.host("a"))
    assert not fresh.host("a").files.exists(fresh.host("a").paths.snapshots)


def test_a_member_without_a_leader_takes_no_daily_snapshot(world):
    pass_day(world)
    before = taken(world)
    for name in "bc":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(2 * DAY)
    assert step(world).result is Result.NOTHING
    assert taken(world) == before


def test_with_user_authentication_the_refusal_names_a_manual_command(world):
    world.etcd.users = True
    with raises(Refused, "snapshot-etcd-auth") as caught:
        cli_backup.now.run(world.host("a"), if_due=False)
    assert (
        '`eval "$(keel mesh etcd env)"; etcdctl --user root snapshot save FILE`'
        in caught.value.remedy()
    )


def test_without_a_leader_backup_now_takes_a_snapshot_and_warns(world):
    for name in "bc":
        world.net.nodes[name].power_off()
    report = cli_backup.now.run(world.host("a"), if_due=False)
    assert "may lack the cluster's newest writes" in "".join(report.notes)
    world.net.nodes["a"].units.stop("etcd.service")
    with pytest.raises(EtcdError):
        daily.take(world.host("a"), world.spec("a"))


def test_backup_now_prints_a_path_that_backup_list_shows(world):
    host = world.host("a")
    (step_,) = plan_command(host, partial(cli_backup.now.run, if_due=False)).steps
    assert step_.action == "take-snapshot"
    made = cli_backup.now.run(host, if_due=False).text
    assert Path(made).exists()
    found = cli_backup.list_snapshots.run(host)
    newest = found.document["snapshots"][0]  # type: ignore[index]
    assert (newest["path"], newest["keys"]) == (made, 0)
    assert made in found.text
    note = snapshots.path(host, taken(world)[0], snapshots.NOTE)
    for damage in (lambda: note.write_bytes(b"{"), note.unlink):
        damage()
        assert "<none>" in cli_backup.list_snapshots.run(host).text
    json.dumps(found.document)


def test_the_spec_sets_the_number_of_snapshots_to_keep(world):
    wants(world, "{keep: 2}")
    for _ in range(3):
        daily.take(world.host("a"), world.spec("a"))
    assert len(taken(world)) == 2
    world.net.nodes["a"].paths.spec.write_text("{")  # the limits are unknown
    daily.take(world.host("a"), world.spec("a"))
    assert len(taken(world)) == 3


def test_a_failure_dated_in_the_future_does_not_delay_the_next_snapshot(world):
    node = world.net.nodes["a"]
    node.clock.wrong_by, node.machine.free = timedelta(days=3), 0
    with raises(Refused, "snapshot-no-room"):
        daily.take(node.host, world.spec("a"))
    node.clock.wrong_by, node.machine.free = timedelta(), 10 << 30
    pass_day(world)
    assert node.host.load(daily.Failure, node.host.paths.snapshot_failure) is None


def test_a_member_compared_with_itself_has_no_differences(world):
    assert list(compare.with_member(world.host("a"), world.loaded("a"), "a")) == []
