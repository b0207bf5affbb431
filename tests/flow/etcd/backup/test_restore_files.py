"""The kinds of file that `keel mesh etcd restore` accepts or refuses. netns/etcd tests files from a
real etcd."""

import gzip
import os
import struct

import pytest

from keel.mesh.etcd.backup import encryption, retention
from keel.ports.snapshots import Selection
from keel.results.errors import Refused
from tests.earlier_release import make_sealing_key
from tests.fakes import boltdb
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.backup.restore_kit import cluster, fill, live_on, refusal, restored, snapshot
from tests.flow.growing import empty_with_a_past

world = given(empty_with_a_past)


@pytest.fixture
def brought(world):
    """A copy of a snapshot, and the keys that it has. The cluster has changed since."""
    held = fill(world)
    file = world.host("a").paths.root / "brought"
    file.write_bytes(snapshot(world).read_bytes())
    live_on(world)
    return file, held


def encrypted(world, file):
    host, key, copy = world.host("a"), file.with_name("key"), file.with_name("copy")
    encryption.encrypt(host, file, make_sealing_key(host, key), copy)
    return copy, key


def strangers(world):
    """The files in the snapshot directory that are neither snapshots nor keel's notes."""
    folder = world.host("a").paths.snapshots
    known = (".db", ".json", "restoring")
    return [name for name in os.listdir(folder) if not name.endswith(known)]


def test_a_gzipped_snapshot_is_restored(world, brought):
    file, held = brought
    file.write_bytes(gzip.compress(file.read_bytes()))
    restored(world.host("a"), file)
    assert (cluster(world).data, strangers(world)) == (held, [])


def test_a_bare_database_is_restored_on_request(world, brought):
    file, held = brought
    file.write_bytes(file.read_bytes()[:-32] + bytes(8192))
    assert "add --without-checksum" in refusal(world, file)
    assert typed(world, "a", f"mesh etcd restore {file} --without-checksum")[0] == 0
    assert cluster(world).data == held


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_an_encrypted_copy_is_restored_with_its_key(world, brought, pack):
    file, held = brought
    file.write_bytes(pack(file.read_bytes()))
    copy, key = encrypted(world, file)
    assert "add --key FILE" in refusal(world, copy)
    assert typed(world, "a", f"mesh etcd restore {copy} --key {key}")[0] == 0
    assert (cluster(world).data, strangers(world)) == (held, [])


def test_errors_name_the_encrypted_copy_and_leave_nothing_decrypted(world, brought):
    file, _ = brought
    file.write_bytes(file.read_bytes()[:9000])
    copy, key = encrypted(world, file)
    assert f"{copy} is truncated" in refusal(world, f"{copy} --key {key}")
    make_sealing_key(world.host("a"), other := key.with_name("other"))
    assert "cannot be decrypted with the key" in refusal(world, f"{copy} --key {other}")
    assert strangers(world) == []


@pytest.mark.parametrize("command", ["backup now", "restore {} --dry-run"])
def test_the_next_command_removes_the_decrypted_copy_of_a_killed_restore(world, brought, command):
    folder = world.host("a").paths.opened_snapshot
    folder.mkdir(parents=True)
    (folder / "snapshot.db").write_bytes(b"secret")
    assert typed(world, "a", f"mesh etcd {command.format(brought[0])}")[0] == 0
    assert strangers(world) == []


def test_unpacking_and_decrypting_leave_room_for_etcd(world, brought):
    file, _ = brought
    copy, key = encrypted(world, file)
    file.write_bytes(gzip.compress(file.read_bytes() + bytes(8 << 20)))
    machine = world.net.nodes["a"].machine
    machine.free = retention.ETCD_BYTES + (4 << 20)
    assert "needs more than the available 4 MB" in refusal(world, file)
    machine.free = retention.ETCD_BYTES
    assert f"decrypting {copy} needs" in refusal(world, f"{copy} --key {key}")


SPOILED = {
    "empty": (lambda raw: b"", "is empty"),
    "cut in the header": (lambda raw: raw[:40], "is truncated"),
    "cut anywhere": (lambda raw: raw[:10_001], "the file has 10001 of"),
    "cut after a page": (lambda raw: raw[:16_384], "is truncated"),
    "cut in the checksum": (lambda raw: raw[:-5], "is truncated"),
    "cut gzip": (lambda raw: gzip.compress(raw)[:-100], "is truncated"),
    "changed": (lambda raw: raw.replace(b"old key-0007", b"odd key-0007"), "checksum does not"),
    "changed gzip": (lambda raw: gzip.compress(raw)[:-8] + bytes(8), "is damaged"),
    "text": (lambda raw: b"<html>Not Found</html>", "is not a snapshot of etcd"),
    "gzipped text": (lambda raw: gzip.compress(b"text"), "is not a snapshot of etcd"),
}


@pytest.mark.parametrize(("spoil", "cause"), SPOILED.values(), ids=SPOILED)
def test_a_bad_file_is_refused_with_its_cause(world, brought, spoil, cause):
    file, _ = brought
    file.write_bytes(spoil(file.read_bytes()))
    assert cause in refusal(world, file)
    assert cause in refusal(world, f"{file} --without-checksum")


def test_a_path_that_is_not_a_regular_file_is_refused_with_its_cause(world, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert "No such file" in refusal(world, tmp_path / "missing")
    assert "that file is member/snap/db" in refusal(world, tmp_path)
    assert "not a regular file" in refusal(world, tmp_path / "pipe")


def test_damage_to_a_bare_database_raises_no_error_other_than_a_refusal(world, tmp_path):
    raw = boltdb.database({b"a": b"1", b"b": b"2"}, {b"b": -5}, {-5: 20})
    file, host, refused = tmp_path / "db", world.host("a"), 0
    file.write_bytes(raw)
    with host.open_snapshot(file, file, Selection()) as keys:
        assert ([found.lease for found in keys], keys.lease_seconds(-5)) == ([0, -5], 20)
    for at in (page + byte for page in range(0, len(raw), boltdb.PAGE) for byte in range(120)):
        for byte in (b"\x01", b"\xff"):
            file.write_bytes(raw[:at] + byte + raw[at + 1 :])
            try:
                with host.open_snapshot(file, file, Selection()) as keys:
                    list(keys)
            except Refused:
                refused += 1
    assert refused > 100


def test_a_page_that_refers_to_itself_is_refused(world, tmp_path):
    raw, file = bytearray(boltdb.database({}, {}, {})), tmp_path / "db"
    struct.pack_into("<QHHIIIQ", raw, 3 * boltdb.PAGE, 3, 1, 1, 0, 0, 0, 3)
    file.write_bytes(raw)
    assert "referenced twice" in refusal(world, f"{file} --without-checksum")


def test_a_gzipped_encrypted_copy_is_refused_with_a_hint(world, tmp_path):
    file = tmp_path / "copy.age.gz"
    file.write_bytes(gzip.compress(b"age-encryption.org/v1\n" + bytes(100)))
    assert "unpack the file with `gunzip`" in refusal(world, file)


@pytest.mark.parametrize("data", [{}, {b"a": b"1", b"b": b""}])
def test_the_empty_record_of_a_reset_is_not_a_key(world, tmp_path, data):
    file = tmp_path / "db"
    file.write_bytes(boltdb.database(data, {}, {}, bumped=True))
    with world.host("a").open_snapshot(file, file, Selection()) as keys:
        assert {key.key: key.value for key in keys} == data
