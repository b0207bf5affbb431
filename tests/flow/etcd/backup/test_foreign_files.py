"""keel removes only its own files from the snapshot directory."""

import gzip

import pytest

from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.backup.restore_kit import cluster, fill, live_on, restored, snapshot
from tests.flow.etcd.backup.snapshots_kit import wants
from tests.flow.growing import empty_with_a_past

world = given(empty_with_a_past)


def test_a_snapshot_that_was_compressed_in_place_survives_its_restore(world):
    held = fill(world)
    file = snapshot(world)
    packed = file.with_name(f"{file.name}.gz")
    packed.write_bytes(gzip.compress(file.read_bytes()))
    file.unlink()
    live_on(world)
    restored(world.host("a"), packed)
    assert cluster(world).data == held
    assert packed.exists()


@pytest.mark.parametrize(
    ("name", "stays"),
    [
        ("20200101T000000Z.new", False),
        ("20200101T000000Z.new.part", False),
        ("20200101T000000Z.json", False),
        ("20200101T000000Z.sealed", False),
        ("20200101T000000Z.db.bak", True),
        ("a-3f9c01d2-8e66441d-20200101T000000Z.sealed", True),
    ],
)
def test_a_backup_removes_its_own_leftovers_and_nothing_else(world, name, stays):
    node = world.net.nodes["a"]
    wants(world, "{copies: [{type: command, argv: [/bin/far]}]}")
    node.proc.answers["systemd-run",] = lambda call: b""
    snapshot(world)
    file = node.paths.snapshots / name
    file.write_bytes(b"data")
    assert typed(world, "a", "mesh etcd backup now")[0] == 0
    assert file.exists() == stays
