"""Groups a restore's changes into transactions, and writes them to etcd.

A transaction sets keys to fixed values, so it is safe to retry after any failure.
"""

from collections.abc import Iterable, Iterator

from msgspec import Struct

from keel.errors import EtcdError
from keel.mesh.etcd.backup.compare import Change
from keel.mesh.etcd.errors import Cause, GrpcCode, cause_of
from keel.ports import Deadline, Host
from keel.ports.etcd import KeyValue
from keel.ports.snapshots import SnapshotContent
from keel.types import LOCALHOST

BATCH = 100  # etcd accepts 128 changes in one transaction
BATCH_BYTES = 256 << 10  # on a bad link, more would not commit within etcd's timeout
OPERATION_BYTES = 32
"""The largest overhead that an operation adds to a request, apart from its key and value."""
RETRY_SECONDS = 120.0  # enough for several leader elections


class Batch(Struct):
    """One transaction. Its keys share at most one lease, which is granted just before the write.
    Otherwise a short lease could expire while many other leases are granted."""

    puts: list[KeyValue] = []
    deletes: list[bytes] = []
    size: int = 0
    lease: int = 0
    only_missing: bool = False
    """etcd skips each key that exists. Such a batch has no deletions."""

    def __len__(self) -> int:
        return len(self.puts) + len(self.deletes)


def batches(changes: Iterable[Change], *, only_missing: bool = False) -> Iterator[Batch]:
    batch = Batch(only_missing=only_missing)
    for change in changes:
        put = change.then
        size = OPERATION_BYTES + len(change.key) + (len(put.value) if put else 0)
        if only_missing:  # the condition names the key again
            size += OPERATION_BYTES + len(change.key)
        lease = put.lease if put else 0
        other_lease = lease and batch.lease and lease != batch.lease
        if batch and (len(batch) == BATCH or batch.size + size > BATCH_BYTES or other_lease):
            yield batch
            batch = Batch(only_missing=only_missing)
        if put:
            batch.puts.append(put)
        else:
            batch.deletes.append(change.key)
        batch.size += size
        batch.lease = lease or batch.lease
    if batch:
        yield batch


def write(host: Host, snapshot: SnapshotContent, batch: Batch) -> None:
    """Write one transaction. Retries during a leader election, and if the lease has expired."""
    deadline = Deadline.after(host.clock, RETRY_SECONDS)
    while True:
        try:
            if batch.lease:
                _grant(host, batch.lease, snapshot.lease_seconds(batch.lease))
            if batch.only_missing:
                host.etcd_at(LOCALHOST).create_keys(batch.puts)
            else:
                host.etcd_at(LOCALHOST).write_keys(batch.puts, batch.deletes)
        except EtcdError as error:
            is_unavailable = error.grpc_code in (GrpcCode.UNAVAILABLE, GrpcCode.DEADLINE)
            is_transient = is_unavailable or cause_of(error) is Cause.NO_LEASE
            if deadline.passed(host.clock) or not is_transient:
                raise
            host.console.waiting(f"Retrying a write: {error.message[:60]}")
            host.clock.sleep(1.0)
        else:
            return


def _grant(host: Host, lease: int, seconds: int) -> None:
    """Grant the lease with its old ID and TTL, unless it still exists."""
    try:
        host.etcd_at(LOCALHOST).grant_lease(lease, seconds)
    except EtcdError as error:
        if cause_of(error) is not Cause.ALREADY_THERE:
            raise
