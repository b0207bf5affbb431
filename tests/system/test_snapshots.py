"""keel.system.snapshots on real files; what etcd itself writes is shown in the lab."""

import hashlib

import pytest

from keel.errors import DiskTrouble
from keel.system.snapshots import PIECE, SnapshotDisk
from tests.cases import cases

BLOCKS = bytes(range(256)) * 2 * 3


def snapshot(path, data, digest=None):
    path.write_bytes(data + (digest or hashlib.sha256(data).digest()))
    return path


def test_a_digest_of_all_before_it_verifies_a_file_of_any_size(tmp_path):
    disk = SnapshotDisk()
    small = snapshot(tmp_path / "small", BLOCKS)
    large = snapshot(tmp_path / "large", bytes(2 * PIECE + 512))
    assert disk.sync_and_verify(small)
    assert disk.sync_and_verify(large)
    assert disk.size(small) == len(BLOCKS) + 32


@cases(
    "data",
    {
        "empty": b"",
        "only-a-digest": hashlib.sha256(b"").digest(),
        "no-digest": BLOCKS,
        "another-digest": BLOCKS + bytes(32),
        "no-whole-blocks": BLOCKS[1:] + hashlib.sha256(BLOCKS[1:]).digest(),
    },
)
def test_anything_else_does_not(tmp_path, data):
    path = tmp_path / "snapshot"
    path.write_bytes(data)
    assert not SnapshotDisk().sync_and_verify(path)


def test_a_file_that_is_not_there_is_the_disks_trouble(tmp_path):
    with pytest.raises(DiskTrouble):
        SnapshotDisk().sync_and_verify(tmp_path / "none")
    with pytest.raises(DiskTrouble):
        SnapshotDisk().size(tmp_path / "none")
