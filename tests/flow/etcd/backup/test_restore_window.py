"""How many transactions a restore has in flight, against an etcd that only takes its time."""

import threading
from collections import Counter
from types import SimpleNamespace

import pytest

from keel.mesh.etcd.backup.compare import Change
from keel.mesh.etcd.backup.restore_batches import BATCH, BATCH_LEASES, batches
from keel.mesh.etcd.backup.restore_writes import MAX_IN_FLIGHT, Writer
from keel.mesh.etcd_errors import GrpcCode
from keel.ports.etcd import KeyValue
from keel.results.errors import EtcdError
from keel.values.record_types import replace
from tests.flow.arranged import given
from tests.flow.etcd.backup import restore_kit
from tests.flow.growing import empty_with_a_past

world = given(empty_with_a_past)
PATIENCE = 30
SNAPSHOT = SimpleNamespace(lease_seconds=lambda lease: 60)


class ThreadClock(threading.local):
    """Each thread has its own time, so a transaction's duration depends on no other thread."""

    seconds = 0.0

    def monotonic(self):
        return self.seconds

    def sleep(self, seconds):
        self.seconds += seconds


class Etcd:
    """`meanwhile` gets the number of each transaction, and may wait or raise."""

    def __init__(self, seconds, meanwhile=lambda number, puts: None):
        self.clock = ThreadClock()
        self.seconds, self.meanwhile = seconds, meanwhile
        self.lock = threading.Lock()
        self.begun, self.ended, self.most = 0, 0, 0
        self.written, self.granted = Counter(), set()

    def grant_lease(self, lease, seconds):
        self.granted.add(lease)

    def write_keys(self, puts, deletes):
        with self.lock:
            self.begun += 1
            number = self.begun
        try:
            self.clock.sleep(self.seconds)
            assert {put.lease for put in puts} - {0} <= self.granted
            self.meanwhile(number, puts)
            with self.lock:
                self.written.update(put.key for put in puts)
        finally:
            with self.lock:
                self.ended += 1

    def host(self, world):
        return replace(world.host("a"), clock=self.clock, etcd_at=lambda address: self)

    def restore(self, world, count, *, leased=False):
        keys = [KeyValue(key=b"%05d" % n, lease=leased * (n + 1)) for n in range(count)]
        all_batches = batches(Change(key.key, key, None) for key in keys)
        Writer(self.host(world), SNAPSHOT, total_bytes=1).write(self._counted(all_batches))
        assert self.written == Counter(key.key for key in keys)

    def _counted(self, all_batches):
        for number, batch in enumerate(all_batches, 1):
            self.most = max(self.most, number - self.ended)
            yield batch


def test_a_long_link_carries_several_transactions_at_a_time(world):
    together = threading.Barrier(8, timeout=PATIENCE)
    etcd = Etcd(0.5, lambda number, puts: 20 < number <= 28 and together.wait())
    etcd.restore(world, 100 * BATCH)
    assert 8 <= etcd.most <= MAX_IN_FLIGHT


def test_a_narrow_link_carries_one_transaction_at_a_time(world):
    etcd = Etcd(2.5)
    etcd.restore(world, 20 * BATCH)
    assert etcd.most == 1


def test_transactions_that_fail_together_are_all_repeated(world):
    def election(number, puts):
        if 10 <= number < 30:
            raise EtcdError(GrpcCode.UNAVAILABLE, "etcdserver: no leader")

    Etcd(0.5, election).restore(world, 50 * BATCH)


def test_a_lasting_error_is_raised_after_the_last_transaction_has_ended(world):
    def full(number, puts):
        if number == 20:
            raise EtcdError(GrpcCode.EXHAUSTED, "mvcc: database space exceeded")
        threading.Event().wait(0.01)

    etcd = Etcd(0.5, full)
    with pytest.raises(EtcdError, match="space exceeded"):
        etcd.restore(world, 200 * BATCH)
    assert etcd.ended == etcd.begun < 200


def test_leases_that_never_last_together_are_written_one_by_one(world):
    def one_expires(number, puts):
        if len(puts) > 1:
            raise EtcdError(GrpcCode.NOT_FOUND, "etcdserver: requested lease not found")

    Etcd(0.5, one_expires).restore(world, 3 * BATCH_LEASES, leased=True)


def test_small_keys_open_no_window_for_the_large_values_after_them(world):
    etcd = Etcd(0.5)
    pulled = []

    def narrow(number, puts):
        if puts[0].value:
            etcd.clock.sleep(6)
            threading.Event().wait(0.01)

    def changes():
        for number in range(64 * BATCH):
            yield Change(b"a", KeyValue(key=b"a%d" % number), None)
        for number in range(10):
            yield Change(b"b", KeyValue(key=b"b%d" % number, value=bytes(260_000)), None)

    def watched():
        for batch in batches(changes()):
            if batch.puts[0].value:
                pulled.append(batch.puts[0].key)
                assert all(key in etcd.written for key in pulled[:-2])
            yield batch

    etcd.meanwhile = narrow
    Writer(etcd.host(world), SNAPSHOT, total_bytes=1).write(watched())
    assert len(pulled) == 10


def test_a_failed_read_is_raised_after_the_last_transaction_has_ended(world):
    def changes():
        for number in range(40 * BATCH):
            yield Change(b"a", KeyValue(key=b"a%d" % number), None)
        raise EtcdError(GrpcCode.UNAVAILABLE, "the connection failed")

    etcd = Etcd(0.5, lambda number, puts: threading.Event().wait(0.01))
    with pytest.raises(EtcdError, match="connection failed"):
        Writer(etcd.host(world), SNAPSHOT, total_bytes=1).write(batches(changes()))
    assert etcd.ended == 39


def test_the_progress_counts_the_bytes_that_are_written(world):
    keys = [KeyValue(key=b"a%d" % number) for number in range(BATCH)]
    keys += (KeyValue(key=b"b%d" % number, value=bytes(260_000)) for number in range(4))
    wanted = list(batches(Change(key.key, key, None) for key in keys))
    host = world.host("a")
    slow = SimpleNamespace(write_keys=lambda puts, deletes: host.clock.sleep(3))
    total = sum(batch.size for batch in wanted)
    writer = Writer(replace(host, etcd_at=lambda address: slow), SNAPSHOT, total_bytes=total)
    writer.write(iter(wanted))
    shown = [line for line in host.console.waited if line.startswith("Restoring")]
    assert shown == [f"Restoring the keys: {percent}% done" for percent in (0, 25, 50, 75, 100)]


def test_a_restore_measures_its_progress_against_all_its_writes(world):
    restore_kit.fill(world, 4 * BATCH)
    file = restore_kit.snapshot(world)
    restore_kit.delete_all(world)
    host = world.host("a")
    world.net.nodes["a"].effects.crash_on = lambda text: "etcd txn" in text and host.clock.sleep(3)
    restore_kit.restored(host, file)
    shown = [line for line in host.console.waited if line.startswith("Restoring the keys")]
    assert shown == [f"Restoring the keys: {percent}% done" for percent in (25, 50, 75, 100)]


def test_an_expired_lease_does_not_empty_the_window(world):
    together = threading.Barrier(BATCH_LEASES, timeout=PATIENCE)

    def expires_last(number, puts):
        if len(puts) == 1:
            together.wait()
        elif puts[0].lease:
            while etcd.ended < 4:
                threading.Event().wait(0.01)
            threading.Event().wait(0.05)
            raise EtcdError(GrpcCode.NOT_FOUND, "etcdserver: requested lease not found")

    keys = [KeyValue(key=b"a%d" % number) for number in range(4 * BATCH)]
    keys += (KeyValue(key=b"b%d" % n, lease=n + 1) for n in range(BATCH_LEASES))
    etcd = Etcd(0.5, expires_last)
    writer = Writer(etcd.host(world), SNAPSHOT, total_bytes=1)
    writer.write(batches(Change(key.key, key, None) for key in keys))
    assert len(etcd.written) == len(keys)
