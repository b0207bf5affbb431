"""What a restore assumes about etcd's files, limits and sizes, checked against real etcd."""

from __future__ import annotations

import io
import random
import subprocess
from collections.abc import Iterable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from keel.entrypoints.composition_root import compose
from keel.mesh.etcd.backup import restore_batches, restore_checks
from keel.mesh.etcd.backup.compare import Change
from keel.mesh.etcd.backup.key_reader import NARROW, read_all
from keel.mesh.etcd.backup.salvage import REVISION_BUMP
from keel.mesh.etcd_errors import Cause, cause_of
from keel.mesh.etcd_ids import member_name, peer_url
from keel.mesh.etcdclient import GatewayClient
from keel.mesh.etcdconf import QUOTA_DEFAULT_BYTES
from keel.places.paths import Paths
from keel.ports.etcd import KeyValue
from keel.ports.snapshots import Selection, SnapshotContent
from keel.results.errors import EtcdError, Refused
from keel.system.clock import SystemClock
from keel.system.snapshots import SnapshotDisk
from netns.etcd.cluster import Member, Network, until
from netns.images import image
from netns.machines.process import PATIENCE_SECONDS


def program(layer: str, name: str) -> Path:
    return next(found for root in image.roots(layer) if (found := root / "usr/bin" / name).exists())


def start(network: Network, layer: str = "appliance") -> tuple[Member, GatewayClient]:
    """Start a cluster with one member."""
    member = network.member("a")
    member.program = program(layer, "etcd")
    member.start("a")
    until(lambda: network.client("a").count_keys())
    return member, network.client("a")


def etcdutl(layer: str, *words: str) -> None:
    argv = (str(program(layer, "etcdutl")), *words)
    subprocess.run(argv, check=True, capture_output=True, timeout=PATIENCE_SECONDS)


def etcdctl(member: Member, *words: str) -> None:
    files = member.files
    options = (f"--cacert={files.trust}", f"--cert={files.client}", f"--key={files.client}")
    argv = (str(program("appliance", "etcdctl")), f"--endpoints=https://[{member.address}]:2379")
    subprocess.run((*argv, *options, *words), check=True, timeout=PATIENCE_SECONDS)


def opened(
    file: Path, selection: Selection | None = None
) -> AbstractContextManager[SnapshotContent]:
    host = compose(verbose=False, stderr=io.StringIO(), paths=Paths(file.parent))
    return host.open_snapshot(file, file, selection or Selection())


def write(etcd: GatewayClient, keys: Iterable[KeyValue]) -> restore_checks.Demand:
    """Write the keys as a restore does."""
    demand = restore_checks.Demand()
    for batch in restore_batches.batches(Change(key.key, key, None) for key in keys):
        demand.add(batch)
        etcd.write_keys(batch.puts, batch.deletes)
    return demand


def history(etcd: GatewayClient) -> list[KeyValue]:
    """Write and delete keys before and after a compaction. Return the keys that remain."""
    dice, held = random.Random(1), dict[bytes, KeyValue]()
    etcd.grant_lease(7, 3600)
    etcd.grant_lease(-8, 7200)
    for turn in range(60):
        names = sorted({b"\xff\0key %d" % dice.randrange(3000) for _ in range(100)})
        dice.shuffle(names)
        puts = [
            KeyValue(key=name, value=dice.randbytes(size), lease=dice.choice((0, 0, 7, -8)))
            for name in names[25:]
            for size in [dice.choice((0, 9, 200, 5000))]
        ]
        etcd.write_keys(puts, names[:25])
        held |= {put.key: put for put in puts}
        for name in names[:25]:
            held.pop(name, None)
        if turn == 30:
            etcd.compact(etcd.count_keys().revision)
    large = [KeyValue(key=b"large %d" % n, value=dice.randbytes(1_400_000)) for n in range(4)]
    write(etcd, large)
    return sorted((*held.values(), *large), key=lambda found: found.key)


@pytest.mark.parametrize("layer", ["appliance", "newer"])
def test_keel_reads_from_etcds_files_what_etcd_serves(network: Network, layer: str) -> None:
    member, etcd = start(network, layer)
    file, database = member.scratch / "snapshot", member.scratch / "data/member/snap/db"
    etcdctl(member, "snapshot", "save", str(file))
    with opened(file) as keys:
        assert list(keys) == []
    held = history(etcd)
    assert list(read_all(etcd, SystemClock(), etcd.count_keys().revision)) == held
    etcdctl(member, "snapshot", "save", str(file))
    with opened(file) as keys:
        assert (keys.verified, list(keys)) == (True, held)
        assert (keys.lease_seconds(7), keys.lease_seconds(-8)) == (3600, 7200)
    with (
        pytest.raises(Refused, match="locked by another process, such as a running etcd"),
        opened(database),
    ):
        pass
    member.kill()
    with opened(database) as keys:
        assert (keys.verified, list(keys)) == (False, held)


@pytest.mark.parametrize("layer", ["appliance", "newer"])
def test_a_snapshot_has_the_history_that_etcd_serves(network: Network, layer: str) -> None:
    member, etcd = start(network, layer)
    file = member.scratch / "snapshot"
    history(etcd)
    etcdctl(member, "lease", "revoke", "7")
    etcdctl(member, "snapshot", "save", str(file))
    with opened(file) as keys:
        oldest, newest = keys.compacted, keys.revision
        revisions = {write.revision for write in keys.writes(b"")}
    assert newest == etcd.count_keys().revision
    assert revisions >= set(range(oldest + 1, newest + 1))
    with pytest.raises(EtcdError, match="compacted"):
        etcd.count_keys(revision=oldest - 1)
    last: dict[bytes, KeyValue] = {}
    for revision in range(oldest, newest + 1):
        served = list(read_all(etcd, SystemClock(), revision, prefix=b"\xff"))
        last |= {one.key: one for one in served}
        with opened(file, Selection(prefixes=(b"\xff",), before=revision + 1)) as keys:
            assert list(keys) == served
    with opened(file, Selection(prefixes=(b"\xff",), with_deleted=True)) as keys:
        assert list(keys) == [last[key] for key in sorted(last) if last[key].lease != 7]


@pytest.mark.parametrize("layer", ["appliance", "newer"])
def test_keel_reads_the_snapshots_of_a_cluster_that_was_reset_twice(
    network: Network, layer: str
) -> None:
    member, etcd = start(network, layer)
    file, data = member.scratch / "snapshot", member.scratch / "data"
    name, url = member_name(member.address), peer_url(member.address)

    def assert_readable() -> None:
        etcdctl(member, "snapshot", "save", str(file))
        list(SnapshotDisk().read_through(file, file))
        with opened(file) as keys:
            assert list(keys) == list(read_all(etcd, SystemClock(), etcd.count_keys().revision))

    for turn in (b"first", b"second"):  # the first reset has no keys
        assert_readable()
        member.kill()
        member.wipe()
        etcdutl(
            layer,
            *("snapshot", "restore", str(file), f"--data-dir={data}", f"--name={name}"),
            *(f"--initial-cluster={name}={url}", f"--initial-advertise-peer-urls={url}"),
            *(f"--bump-revision={REVISION_BUMP}", "--mark-compacted"),
        )
        member.start("a")
        until(etcd.count_keys)
        assert etcd.count_keys().revision >= REVISION_BUMP
        assert_readable()
        etcd.write_keys([KeyValue(key=turn), KeyValue(key=b"deleted", value=turn)], ())
        etcd.write_keys((), [b"deleted"])
        etcd.compact(etcd.count_keys().revision)  # exactly at a deletion
        etcd.defragment()
    assert_readable()
    member.kill()
    etcdutl(layer, "defrag", f"--data-dir={data}")
    with opened(data / "member/snap/db") as keys:
        assert [found.key for found in keys] == [b"first", b"second"]


@pytest.mark.parametrize("layer", ["appliance", "newer"])
def test_keel_reads_a_snapshot_with_users_and_with_revoked_and_extreme_leases(
    network: Network, layer: str
) -> None:
    member, etcd = start(network, layer)
    file = member.scratch / "snapshot"
    for lease, seconds in ((7, 600), (2**63 - 1, 9_000_000_000), (-(2**63), 600)):
        etcd.grant_lease(lease, seconds)
        etcd.write_keys([KeyValue(key=b"%d" % lease, lease=lease)], ())
    etcd.write_keys([KeyValue(key=b"\0"), KeyValue(key=b"k" * 100_000)], ())
    etcdctl(member, "lease", "revoke", "7")
    etcdctl(member, "user", "add", "root:secret")
    etcdctl(member, "role", "add", "root")
    etcdctl(member, "snapshot", "save", str(file))
    with opened(file) as keys:
        assert (len(keys), list(keys)) == (
            4,
            list(read_all(etcd, SystemClock(), etcd.count_keys().revision)),
        )


@pytest.mark.parametrize("layer", ["appliance", "newer"])
def test_creating_keys_changes_no_key_that_exists(network: Network, layer: str) -> None:
    _, etcd = start(network, layer)
    etcd.grant_lease(7, 600)
    old = [KeyValue(key=b"a/%03d" % n, value=b"old", lease=7) for n in range(restore_batches.BATCH)]
    newer = KeyValue(key=old[0].key, value=b"new")
    etcd.write_keys([newer, KeyValue(key=old[1].key), KeyValue(key=b"a"), KeyValue(key=b"a0")], ())
    etcd.write_keys((), [old[1].key])
    before = etcd.count_keys()
    etcd.create_keys(old, rehearse=True)
    assert etcd.count_keys() == before
    etcd.create_keys(old)
    assert list(read_all(etcd, SystemClock(), etcd.count_keys().revision, prefix=b"a/")) == [
        newer,
        *old[1:],
    ]
    with pytest.raises(EtcdError) as error:
        etcd.create_keys([KeyValue(key=b"k", value=bytes(1_800_000))], rehearse=True)
    assert cause_of(error.value) is Cause.TOO_LARGE
    with pytest.raises(EtcdError) as error:
        etcd.create_keys([KeyValue(key=b"k", lease=8)])
    assert cause_of(error.value) is Cause.NO_LEASE


def test_a_range_with_many_keys_is_halved_and_read_whole(network: Network) -> None:
    _, etcd = start(network)
    names = sorted(b"/tenant/%d/%d" % (n % 3, n) for n in range(2 * NARROW))
    write(etcd, (KeyValue(key=name) for name in names))
    assert [
        found.key for found in read_all(etcd, SystemClock(), etcd.count_keys().revision)
    ] == names


@pytest.mark.parametrize("layer", ["appliance", "newer"])
def test_a_rehearsed_write_has_the_limits_of_a_real_write_and_changes_nothing(
    network: Network, layer: str
) -> None:
    _, etcd = start(network, layer)
    before = etcd.count_keys()
    etcd.rehearse_write([KeyValue(key=b"k", value=bytes(1_500_000), lease=7)], [b"other"])
    for puts, cause in (
        ([KeyValue(key=b"k", value=bytes(1_800_000))], Cause.TOO_LARGE),
        ([KeyValue(key=b"k", value=bytes(5_000_000))], Cause.TOO_LARGE),
        ([KeyValue(key=b"%d" % n) for n in range(129)], Cause.TOO_MANY_OPERATIONS),
    ):
        for send in (etcd.rehearse_write, etcd.write_keys):
            with pytest.raises(EtcdError) as error:
                send(puts, ())
            assert cause_of(error.value) is cause
    with pytest.raises(EtcdError) as error:
        etcd.write_keys([KeyValue(key=b"k", lease=7)], ())
    assert cause_of(error.value) is Cause.NO_LEASE
    assert (etcd.count_keys(), etcd.quota()) == (before, QUOTA_DEFAULT_BYTES)


@pytest.mark.parametrize(
    ("sizes", "count"),
    [
        ((20,), 30_000),
        ((2000,), 8000),
        ((4100,), 4000),
        ((1_000_000,), 20),
        ((10, 10, 700, 3000, 9000, 60_000), 2000),
    ],
)
def test_a_database_grows_by_no_more_than_the_estimate(
    network: Network, sizes: tuple[int, ...], count: int
) -> None:
    member, etcd = start(network)
    before, dice = etcd.status().db_size_bytes, random.Random(1)
    keys = (KeyValue(key=b"%08d" % n, value=bytes(dice.choice(sizes))) for n in range(count))
    estimate = write(etcd, keys).growth_bytes
    etcdctl(member, "snapshot", "save", str(member.scratch / "snapshot"))  # commits the last writes
    grown = etcd.status().db_size_bytes - before
    assert estimate / 3 < grown < estimate
