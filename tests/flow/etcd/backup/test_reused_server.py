"""A server has left one mesh, and has joined another one with its snapshots still on its disk."""

import json

import pytest

from keel.mesh.etcd.backup import snapshots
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
    cluster = document(world, "a", "mesh etcd status")[1]["cluster_id"]
    assert {row["cluster_id"] for row in document(world, "a", LIST)[1]["snapshots"]} == {cluster}
    assert cluster in run(world, "a", LIST)


def test_the_old_data_is_not_copied_under_the_name_of_the_new_mesh(world, tmp_path_factory):
    far_from(world, "c", tmp_path_factory.mktemp("far"))
    status, error = document(world, "c", "mesh etcd backup copy")
    assert (status, error["rule"]) == (3, "snapshot-none")
