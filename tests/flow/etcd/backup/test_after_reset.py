"""Snapshots and copies of a cluster that was reset."""

import pytest

from keel.mesh.etcd.backup import copies
from keel.values.record_types import replace
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.doctor.doctor_kit import diagnosis
from tests.flow.etcd.backup.copies_kit import far_from
from tests.flow.etcd.backup.restore_kit import cluster, fill, live_on, restored, snapshot
from tests.flow.etcd.backup.snapshots_kit import step, taken, wants
from tests.flow.etcd.cluster.reset_kit import reset
from tests.flow.faults.stories_reset import die
from tests.flow.growing import three_with_a_past
from tests.flow.replace.replace_kit import until_voters

world = given(three_with_a_past)


def reset_alone(world):
    world.etcd.write_logs()
    die(world, *"bc")
    reset(world, "b", "c")


def about_copies(world, name="a"):
    return [one["code"] for one in diagnosis(world, name)["findings"] if one["check"] == "copies"]


def test_a_snapshot_from_after_a_reset_is_restored_and_the_restore_is_undone(world):
    reset_alone(world)
    held = fill(world)
    file = snapshot(world)
    live_on(world)
    before = dict(cluster(world).data)
    undo = restored(world.host("a"), file).undo
    assert cluster(world).data == held
    restored(world.host("a"), undo)
    assert cluster(world).data == before


def test_copies_of_the_old_cluster_are_not_ok(world, tmp_path_factory):
    far = far_from(world, "a", tmp_path_factory.mktemp("far"))
    wants(world, f"{{copies: [{far.spec}]}}")
    typed(world, "a", "mesh etcd backup now")
    assert about_copies(world) == []
    machine = world.net.nodes["a"].machine
    free, machine.free = machine.free, 400 << 20  # enough for the reset, but not for a snapshot
    reset_alone(world)
    assert about_copies(world) == ["copy-missing"]
    machine.free = free
    typed(world, "a", "mesh etcd backup now")
    assert about_copies(world) == []


@pytest.mark.simulated_hours
def test_copies_from_before_a_member_has_joined_the_new_cluster_are_not_ok(world, tmp_path_factory):
    far = far_from(world, "b", tmp_path_factory.mktemp("far"))
    spec = world.host("b").paths.spec
    spec.write_text(f"{spec.read_text()}backup: {{copies: [{far.spec}]}}\n")
    typed(world, "b", "mesh etcd backup now")
    assert about_copies(world, "b") == []
    reset_alone(world)
    machine = world.net.nodes["b"].machine
    free, machine.free = machine.free, 400 << 20  # too little for a snapshot
    world.boot("b")
    until_voters(world, "ab")
    assert about_copies(world, "b") == ["copy-missing"]
    machine.free = free
    typed(world, "b", "mesh etcd backup now")
    assert about_copies(world, "b") == []


def test_an_earlier_release_s_record_of_a_copy_is_judged_by_the_snapshot(world, tmp_path_factory):
    host, far = world.host("a"), far_from(world, "a", tmp_path_factory.mktemp("far"))
    wants(world, f"{{copies: [{far.spec}]}}")
    typed(world, "a", "mesh etcd backup now")
    (last,) = copies.load(host).places
    host.save(host.paths.snapshot_copies, copies.Copies(places=(replace(last, cluster_id=None),)))
    assert about_copies(world) == []
    fill(world)
    world.net.nodes["a"].machine.free = 400 << 20
    reset_alone(world)
    assert about_copies(world) == ["copy-missing"]


def test_a_new_cluster_gets_one_snapshot_and_a_copy_at_once(world, tmp_path_factory):
    far = far_from(world, "a", tmp_path_factory.mktemp("far"))
    wants(world, f"{{copies: [{far.spec}]}}")
    reset_alone(world)
    step(world)
    kept = taken(world)
    assert [name for name in far.files() if f"{cluster(world).id:x}"[:8] in name]
    step(world)
    assert taken(world) == kept
