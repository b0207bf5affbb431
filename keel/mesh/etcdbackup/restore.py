"""`keel mesh etcd restore`: set the cluster's keys back to those of a snapshot.

A private etcd serves the snapshot, and the differences are written into the running cluster. So no
member stops, watchers get ordinary events, no revision repeats, and a new cluster works the same.
Each side is read at one revision. A second run picks up concurrent writes, or an interrupted one.
"""

import os
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keel.errors import EtcdError
from keel.mesh.etcdbackup import snapshots
from keel.mesh.etcdbackup.compare import Change, differences, printable
from keel.outcome import Plan, Step
from keel.ports import Host
from keel.ports.etcd import EtcdApi
from keel.ports.etcderrors import Cause, cause_of
from keel.types import LOCALHOST

BATCH = 100  # etcd takes 128 changes at once, and 1.5 MB
BATCH_BYTES = 1 << 20
MAX_SHOWN = 20
MIN_LEASE_SECONDS = 60  # a lease that expired while the snapshot was read no longer shows its TTL


def restore(host: Host, file: Path) -> tuple[Counter[str], Path]:
    """Returns the changes counted by kind, and a snapshot of the data before them, for an undo."""
    counts, leases = Counter[str](), set[int]()
    with _serve(host, file) as old:
        host.files.make_dir(host.paths.snapshots)
        undo = host.files.read(host.paths.restoring) or b""
        host.files.write(host.paths.restoring, os.fsencode(file.name))  # kept from deletion
        before = snapshots.path(host, snapshots.take(host))
        for batch in _batches(differences(old, host.etcd_at(LOCALHOST))):
            _write(host, old, batch, leases)
            counts.update(change.restored for change in batch)
            host.console.waiting(f"restoring: {counts.total()} keys written")
        host.files.write(host.paths.restoring, before.name.encode() if counts else undo)
    return counts, before


def plan(host: Host, file: Path) -> Plan:
    """What `restore` would do, beginning with the newer keys that would be lost."""
    counts, lost = Counter[str](), list[Step]()
    with _serve(host, file) as old:
        for change in differences(old, host.etcd_at(LOCALHOST)):
            counts[change.restored] += 1
            if change.now is not None and len(lost) < MAX_SHOWN:
                action = "delete" if change.then is None else "set-back"
                why = "written since" if change.then is None else "changed since"
                lost.append(Step(action=action, subject=printable(change.key), why=why))
    back = counts.pop("back", 0)
    more = counts.total() - len(lost)
    return Plan.of(
        Plan(steps=tuple(lost)),
        (more > 0, "set-back", f"{more} more keys", "newer as well"),
        (back > 0, "write-back", f"{back} keys", "deleted since"),
    )


@contextmanager
def _serve(host: Host, file: Path) -> Iterator[EtcdApi]:
    """Run an etcd over the snapshot. One at a time: its port and directory are fixed."""
    with host.locks.hold(host.paths.restore_lock, what="restoring a snapshot of etcd"):
        host.console.waiting(f"reading {file}")
        with host.open_snapshot(file) as old:
            yield old


def _batches(changes: Iterator[Change]) -> Iterator[list[Change]]:
    batch: list[Change] = []
    size = 0
    for change in changes:
        more = len(change.key) + len(change.then.value if change.then else b"")
        if batch and (len(batch) == BATCH or size + more > BATCH_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(change)
        size += more
    if batch:
        yield batch


def _write(host: Host, old: EtcdApi, batch: list[Change], leases: set[int]) -> None:
    """Write one transaction. First grant, with their full TTL, the leases not yet in `leases`."""
    etcd = host.etcd_at(LOCALHOST)
    puts = tuple(change.then for change in batch if change.then is not None)
    for lease in {put.lease for put in puts if put.lease} - leases:
        try:
            etcd.grant_lease(lease, max(old.lease_seconds(lease), MIN_LEASE_SECONDS))
        except EtcdError as error:
            if cause_of(error) is not Cause.ALREADY_THERE:
                raise
        leases.add(lease)
    etcd.write_keys(puts, tuple(change.key for change in batch if change.then is None))
