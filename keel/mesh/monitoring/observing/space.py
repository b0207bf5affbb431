"""Observes how much room etcd's database and this node's disks have left.

`keel mesh sync` takes the samples. The quota and the verdict on the disks travel in the self
record, so every member can warn, and the status needs no request for that.
"""

from pathlib import Path

from keel.mesh.etcd.local import in_use, unit_settings
from keel.mesh.node import space_sample, store
from keel.mesh.node.space_sample import Sample
from keel.mesh.node.store import Node
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host
from keel.spec.model import DEFAULT_QUOTA_MB
from keel.values.types import LOCALHOST

RECORD_BYTES = 1 << 20
STATE_BYTES = 64 << 20
ETCD_BYTES = 512 << 20
"""etcd's log grows in segments of 64 MB. keel's own snapshots always leave this much room."""
RECOVERED = 1.25
"""A low disk must regain this multiple of the limit, so that a small change repeats no alert."""


def sample(host: Host, node: Node) -> bool:
    """Save a new sample, and return whether the other members must learn of it."""
    if host.machine.free_bytes(host.paths.mesh.parent) < RECORD_BYTES:
        return False  # A self record that is due but cannot be stored would fail every sync.
    last = space_sample.load(host, node.me)
    quota_mb, invocation = _quota(host, last)
    low_disk = low_directory(host, was_low=last.low_disk) is not None
    can_fall = quota_mb is not None and quota_mb > DEFAULT_QUOTA_MB
    new = Sample(
        quota_mb=quota_mb,
        invocation=invocation,
        keeps_quota=can_fall and unit_settings.has_quota(host, host.units.state(ETCD_UNIT).runs),
        low_disk=low_disk,
        replay_mb=_replay_mb(host),
    )
    if new != last:
        store.save_optional(host, host.paths.space_sample, new)
    if can_fall and new.keeps_quota != last.keeps_quota:
        return True
    return (new.announced_quota_mb, new.low_disk) != (last.announced_quota_mb, last.low_disk)


def own_quota(host: Host, node: Node) -> int | None:
    """Return the quota in MB with which this node's etcd runs, or last ran."""
    return _quota(host, space_sample.load(host, node.me))[0]


def _quota(host: Host, last: Sample) -> tuple[int | None, str]:
    """The quota is only in etcd's metrics, which are large. So each run of etcd is asked once."""
    loaded = in_use.loaded_settings(host)
    is_new_run = loaded is not None and loaded.invocation != last.invocation
    if loaded and is_new_run and (running := in_use.quota_mb(host, LOCALHOST)):
        return running, loaded.invocation
    return last.quota_mb, last.invocation


def _replay_mb(host: Host) -> int:
    """Until etcd's first Raft snapshot, a new member gets the whole log instead of the database.

    etcd allocates each file of the log in advance, so the size of a single file means nothing.
    """
    paths = host.paths
    log = [name for name in host.files.names(paths.etcd_log) if name.endswith(".wal")]
    snapshots = host.files.names(paths.etcd_raft_snapshots)
    if len(log) < 2 or any(name.endswith(".snap") for name in snapshots):
        return 0
    return sum(host.snapshots.size(paths.etcd_log / name) for name in log) >> 20


def low_directory(host: Host, *, was_low: bool) -> Path | None:
    """Return only the first directory with little room, because both are usually on one disk."""
    limits = {host.paths.mesh.parent: STATE_BYTES}
    if host.files.exists(host.paths.etcd_marker):
        limits[host.paths.etcd_data.parent] = ETCD_BYTES
    for directory, limit in reversed(limits.items()):
        if host.machine.free_bytes(directory) < limit * (RECOVERED if was_low else 1):
            return directory
    return None
