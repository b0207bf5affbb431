"""Groups a restore's changes into transactions."""

from collections.abc import Iterable, Iterator

from msgspec import Struct

from keel.mesh.etcd.backup.compare import Change
from keel.ports.etcd import KeyValue

BATCH = 100  # etcd accepts 128 changes in one transaction
BATCH_BYTES = 256 << 10  # on a bad link, more would not commit within etcd's timeout
BATCH_LEASES = 8
"""A transaction's leases are granted side by side, just before the write. Otherwise a short lease
could expire while other leases are granted."""
OPERATION_BYTES = 32
"""The largest overhead that an operation adds to a request, apart from its key and value."""


class Batch(Struct):
    """One transaction. No key is in two transactions, so their order does not matter."""

    puts: list[KeyValue] = []
    deletes: list[bytes] = []
    size: int = 0
    leases: set[int] = set()
    only_missing: bool = False
    """etcd skips each key that exists. Such a batch has no deletions."""

    def __len__(self) -> int:
        return len(self.puts) + len(self.deletes)

    def by_lease(self) -> list["Batch"]:
        """Split the transaction, so that each part depends on one lease."""
        changes = [
            Change(put.key, put, None) for put in sorted(self.puts, key=lambda put: put.lease)
        ]
        changes += (Change(key, None, None) for key in self.deletes)
        return list(batches(changes, only_missing=self.only_missing, max_leases=1))


def batches(
    changes: Iterable[Change], *, only_missing: bool = False, max_leases: int = BATCH_LEASES
) -> Iterator[Batch]:
    batch = Batch(only_missing=only_missing)
    for change in changes:
        put = change.then
        size = OPERATION_BYTES + len(change.key) + (len(put.value) if put else 0)
        if only_missing:  # the condition names the key again
            size += OPERATION_BYTES + len(change.key)
        lease = put.lease if put else 0
        count = len(batch)
        is_full = count == BATCH or batch.size + size > BATCH_BYTES
        is_extra_lease = lease and lease not in batch.leases and len(batch.leases) == max_leases
        if count and (is_full or is_extra_lease):
            yield batch
            batch = Batch(only_missing=only_missing)
        if put:
            batch.puts.append(put)
        else:
            batch.deletes.append(change.key)
        batch.size += size
        if lease:
            batch.leases.add(lease)
    if batch:
        yield batch
