"""keel.system.snapshots on real files. The lab tests the files that etcd writes."""

import hashlib

import pytest

from keel.results.errors import DiskTrouble
from keel.system.snapshots import PIECE, SnapshotDisk
from tests.cases import cases

BLOCKS = bytes(range(256)) * 2 * 3


def snapshot(path, data, digest=None):
    path.write_bytes(data + (digest or hashlib.sha256(data).digest()))
    return path


def test_a_snapshot_of_any_size_is_verified_by_its_trailing_digest(tmp_path):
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
def test_a_file_without_a_valid_digest_fails_verification(tmp_path, data):
    path = tmp_path / "snapshot"
    path.write_bytes(data)
    assert not SnapshotDisk().sync_and_verify(path)


def test_a_missing_file_is_a_disk_error(tmp_path):
    with pytest.raises(DiskTrouble):
        SnapshotDisk().sync_and_verify(tmp_path / "none")
    with pytest.raises(DiskTrouble):
        SnapshotDisk().size(tmp_path / "none")
