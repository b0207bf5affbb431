"""A server has left one mesh, and has joined another one with its snapshots still on its disk."""

import json

import pytest

from keel.mesh.etcd.backup import snapshots
from keel.mesh.etcd_ids import id_text
from keel.mesh.etcdstate.files import load_cluster
from keel.values.record_types import replace
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.backup.copies_kit import far_from
from tests.flow.growing import three_voters
from tests.flow.replace.replace_kit import run

LIST = "mesh etcd backup list"


@given
@arranged
def world(scratch):
    world = three_voters(scratch)
    run(world, "c", "mesh etcd backup now")
    run(world, "c", "mesh leave --yes")
    world.net.clock.sleep(60)
    run(world, "c", "mesh create")
    return world


def files(world, name):
    return sorted(map(str, world.host(name).paths.snapshots.glob("*.db")), reverse=True)


def as_earlier_release(world, name):
    for path in world.host(name).paths.snapshots.glob("*Z.json"):
        note = json.loads(path.read_text())
        note.pop("member", None)
        path.write_text(json.dumps(note))


@pytest.mark.parametrize("is_earlier_release", [False, True])
def test_only_the_snapshots_of_this_mesh_get_a_row(world, is_earlier_release):
    if is_earlier_release:
        for name in "ac":
            as_earlier_release(world, name)
    listed = document(world, "c", LIST)[1]
    assert listed["snapshots"] == []
    assert listed["before_join"] == files(world, "c") != []
    assert files(world, "c")[0] in " ".join(typed(world, "c", LIST)[2])
    rows = document(world, "a", LIST)[1]["snapshots"]
    assert [row["path"] for row in rows] == files(world, "a") != []


def test_a_clock_that_was_ahead_does_not_hide_the_origin(world):
    host = world.host("c")
    taken = snapshots.on_disk(host)[0].taken
    for kind in (snapshots.DATA, snapshots.NOTE):
        snapshots.path(host, taken, kind).rename(snapshots.path(host, taken.replace(2099), kind))
    assert document(world, "c", LIST)[1]["snapshots"] == []


def test_a_row_names_its_cluster(world):
    cluster = id_text(load_cluster(world.host("a")).cluster_id)
    assert {row["cluster_id"] for row in document(world, "a", LIST)[1]["snapshots"]} == {cluster}
    assert cluster in run(world, "a", LIST)


def test_the_old_data_is_not_copied_under_the_name_of_the_new_mesh(world, tmp_path_factory):
    far = far_from(world, "c", tmp_path_factory.mktemp("far"))
    spec = world.host("c").paths.spec
    spec.write_text(f"{spec.read_text()}\nbackup: {{copies: [{far.spec}]}}\n")
    status, error = document(world, "c", "mesh etcd backup copy")
    assert (status, error["rule"]) == (3, "snapshot-none")
    assert far.files() == {}


def test_a_snapshot_of_the_present_cluster_counts_whichever_member_took_it(world):
    """A server that has joined the same mesh again has a new key."""
    host = world.host("a")
    for one in snapshots.on_disk(host):
        note = replace(snapshots.load_note(host, one.taken), member=world.loaded("b").key)
        host.save(snapshots.path(host, one.taken, snapshots.NOTE), note)
    assert [row["path"] for row in document(world, "a", LIST)[1]["snapshots"]] == files(world, "a")


@pytest.mark.parametrize("is_earlier_release", [False, True])
@pytest.mark.parametrize("name", ["etcd_cluster", "signing_key", "genesis"])
def test_damaged_state_hides_no_snapshot(world, name, is_earlier_release):
    if is_earlier_release:
        as_earlier_release(world, "a")
    getattr(world.host("a").paths, name).write_text("{")
    assert [row["path"] for row in document(world, "a", LIST)[1]["snapshots"]] == files(world, "a")
