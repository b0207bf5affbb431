"""Holds a copy of etcd's data while the cluster may overwrite writes that only this member has.

A leader changes a returning member's data within one round trip, which no check can outrun. So the
copy is made beforehand: a snapshot while the member has no leader, or a hard link to the database
(keel.mesh.etcd.local.database_link). If that database lacks the end of the log, the start guard may
ask for a snapshot too. keel.mesh.etcd.cluster.divergence then decides what becomes of the copy.

Invariants:
* No name of these files is that of an ordinary snapshot, so no pruning deletes one of them.
* keel never deletes a copy that is proven to have diverged.
"""

from datetime import datetime
from pathlib import Path

from keel.mesh.etcd.backup import retention, salvage, snapshots
from keel.mesh.etcd.local import database_link, status as local_status
from keel.ports import Host
from keel.ports.etcd import EtcdStatus
from keel.results.errors import KeelError, ProcFailed, Refused
from keel.values.types import EtcdClusterId

SAVE_SECONDS = 120.0  # The alerts of the same pass wait for the snapshot.
DIVERGED = "diverged-"


def take(host: Host, status: EtcdStatus) -> None:
    """Save the data of an etcd that has no leader. No other snapshot is deleted to make room."""
    target = host.paths.held_snapshot
    partial = target.with_suffix(snapshots.PARTIAL)
    with snapshots.locked(host, snapshots.TAKE_BACK_SECONDS):
        host.files.make_dir(target.parent)
        # A reset may follow, and needs as much room as a snapshot.
        left = max(0, host.machine.free_bytes(target.parent) - status.db_size_bytes)
        retention.make_room((), status.db_size_bytes, left)
        environment = local_status.etcdctl_environment(host)
        names = ("ENDPOINTS", "CACERT", "CERT", "KEY")
        options = [f"--{name.lower()}={environment[f'ETCDCTL_{name}']}" for name in names]
        try:
            argv = ("etcdctl", *options, "snapshot", "save", str(partial))
            snapshots.run_writer(host, argv, partial, timeout_seconds=SAVE_SECONDS)
            if host.snapshots.sync_and_verify(partial):
                host.files.remove(target)
                host.files.rename(partial, target)
        finally:
            remove_partial(host)


def take_before_start(host: Host) -> None:
    """Save a stopped etcd's data with its whole log. A failure never prevents the start."""
    target = host.paths.held_snapshot
    if host.files.exists(target):
        return
    host.console.say("Saving etcd's data, until keel can compare it with the other voters' data.")
    try:
        host.files.rename(salvage.salvage(host)[0], target)
    except KeelError as error:
        host.console.say(f"etcd starts without that copy: {error.summary()}")


def remove_partial(host: Host) -> None:
    """A pass that is killed while it copies leaves one of these files."""
    partial = host.paths.held_snapshot.with_suffix(snapshots.PARTIAL)
    host.files.remove(partial)
    host.files.remove(Path(f"{partial}.part"))  # etcdctl's name while it writes


def keep_as_diverged(host: Host, taken: datetime, *, is_stopped: bool) -> Path | None:
    """Give the copy its final name. Without a copy, one is made from a stopped etcd's data."""
    target = host.paths.snapshots / _diverged_name(host, taken)
    if host.files.exists(target):  # A pass was interrupted.
        return target
    if _materialize(host):
        host.files.rename(host.paths.held_snapshot, target)
    elif is_stopped:
        host.files.rename(salvage.salvage(host)[0], target)
    else:
        return None
    return target


def keep_database(host: Host, taken: datetime) -> Path:
    """Give a stopped etcd's database a second name, which needs no room. It has no checksum."""
    target = host.paths.etcd_data.with_name(_diverged_name(host, taken))
    if not host.files.exists(target):
        host.snapshots.link(host.paths.etcd_database, target)
    return target


def _diverged_name(host: Host, taken: datetime) -> str:
    return f"{DIVERGED}{snapshots.path(host, taken).name}"


def keep_as_snapshot(host: Host, taken: datetime, cluster: EtcdClusterId) -> None:
    """Make the copy an ordinary snapshot, because no comparison can show that it is needless.

    The caller deletes what is left of the copy. So only a damaged copy is skipped without an error.
    """
    if not _materialize(host) or host.files.exists(snapshots.path(host, taken)):
        return
    try:
        revision, _ = snapshots.inspect(host, host.paths.held_snapshot)
    except (ProcFailed, Refused):
        return
    note = snapshots.SnapshotNote(
        cluster_id=cluster,
        revision=revision,
        keys=None,
        etcd_version=host.machine.etcd_version() or "",
        without_leader=True,
    )
    with snapshots.locked(host, salvage.LOCK_SECONDS):
        host.save(snapshots.path(host, taken, snapshots.NOTE), note)
        host.files.rename(host.paths.held_snapshot, snapshots.path(host, taken))


def _materialize(host: Host) -> bool:
    """Turn a database that etcd has replaced into the held snapshot. Return whether that exists."""
    target = host.paths.held_snapshot
    if not host.files.exists(target) and (replaced := database_link.replaced(host)):
        partial = target.with_suffix(snapshots.PARTIAL)
        host.files.make_dir(target.parent)
        size, free = host.snapshots.size(replaced), host.machine.free_bytes(target.parent)
        retention.make_room((), size, free, next_step="run `keel mesh etcd tend`")
        try:
            argv = ("cp", "--reflink=auto", "--", str(replaced), str(partial))
            snapshots.run_writer(host, argv, partial, timeout_seconds=salvage.COPY_SECONDS)
            host.snapshots.finish(partial)
            host.files.rename(partial, target)
        finally:
            host.files.remove(partial)
    return host.files.exists(target)


def oldest_diverged(host: Host) -> Path | None:
    """Return a copy that the operator has not dealt with yet."""
    for directory in (host.paths.snapshots, host.paths.etcd_data.parent):
        for name in host.files.names(directory):
            if name.startswith(DIVERGED) and _is_own(host, name):
                return directory / name
    return None


def _is_own(host: Host, name: str) -> bool:
    """A reused server may have another mesh's copy, whose keys must not reach this cluster."""
    try:
        taken = datetime.strptime(name, f"{DIVERGED}%Y%m%dT%H%M%S%z{snapshots.DATA}")
    except ValueError:
        return True
    return not snapshots.is_from_before_join(host, taken)
