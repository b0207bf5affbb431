"""Takes snapshots from the local etcd, and keeps them on disk.

A file gets its final name only once it is complete, checked and durable. Snapshots have a lock of
their own, so that nothing else waits for one.
"""

import contextlib
import json
import os
import re
from collections.abc import Collection, Sequence
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from pathlib import Path

from keel.errors import EtcdError, Refused
from keel.mesh.etcd.backup import retention
from keel.mesh.etcd.backup.retention import Snapshot
from keel.mesh.etcd.errors import DISABLE_USERS, Cause, cause_of
from keel.mesh.etcd.local import status as local_status
from keel.mesh.node import store
from keel.ports import Deadline, Host
from keel.ports.etcd import Alarm, EtcdStatus
from keel.record_types import StateRecord
from keel.spec.model import Backup
from keel.types import LOCALHOST, EtcdClusterId

SAVE_SECONDS = 3600.0  # eight gigabytes, etcd's largest database, from a slow disk to the same
NAME = re.compile(r"(\d{8}T\d{6}Z)(\..*)")
DATA, NOTE, PARTIAL, ENCRYPTED = ".db", ".json", ".new", ".sealed"


class SnapshotNote(StateRecord, frozen=True, kw_only=True):
    """Stored beside a snapshot. `keys`: how many exist at its revision, None if etcd refused to
    count. `without_leader`: the newest writes may be missing."""

    cluster_id: EtcdClusterId
    revision: int
    keys: int | None
    etcd_version: str
    without_leader: bool = False


def stored(host: Host) -> tuple[Snapshot, ...]:
    """The snapshots on this disk, newest first."""
    matches = map(NAME.fullmatch, sorted(host.files.names(host.paths.snapshots), reverse=True))
    times = []
    for match in matches:
        if match and match[2] == DATA:
            with contextlib.suppress(ValueError):  # no date, so not keel's file
                times.append(datetime.fromisoformat(match[1]))
    return tuple(Snapshot(taken=t, size_bytes=host.snapshots.size(path(host, t))) for t in times)


def newest(host: Host) -> datetime | None:
    """The time of the newest snapshot, without those that a wrong clock dated ahead."""
    limit = host.clock.now() + timedelta(minutes=1)  # _unused_time may add some seconds
    return next((snapshot.taken for snapshot in stored(host) if snapshot.taken <= limit), None)


def path(host: Host, taken: datetime, kind: str = DATA) -> Path:
    return host.paths.snapshots / f"{taken.strftime('%Y%m%dT%H%M%SZ')}{kind}"


def take(
    host: Host, wanted: Backup | None = None, *, timeout_seconds: float = SAVE_SECONDS
) -> datetime:
    """Take a snapshot and return its time; then delete those beyond `wanted`'s limits. After a
    failure only those are gone that had to make room."""
    deadline = Deadline.after(host.clock, timeout_seconds)
    with locked(host, "taking a snapshot of etcd", timeout_seconds):
        if not host.dry_run:  # first: leftovers may be what fills the disk
            _sweep(host)
            host.files.remove(host.paths.salvaged_data)
            host.files.remove(host.paths.opened_snapshot)
        status = etcd_status(host)
        if status.member_id in local_status.corrupt_ids(host, status):
            remedy = "`keel mesh etcd backup now` on another member takes the others'"
            raise Refused("snapshot-corrupt", "etcd's data on this member is corrupt", remedy)
        old, size = _deletable(host, status), status.db_size_bytes
        first = retention.make_room(old, size, _free_bytes(host))
        new = Snapshot(taken=host.clock.now(), size_bytes=size)
        kept = (new, *(snapshot for snapshot in old if snapshot not in first))
        later = retention.surplus(kept, wanted) if wanted else ()
        names = [str(path(host, snapshot.taken)) for snapshot in (*first, *later)]
        steps = [(True, "delete", name, "it makes room") for name in names]
        steps.append((True, "take-snapshot", str(path(host, new.taken)), f"{size >> 20} MB"))
        host.begin(*steps)
        host.files.make_dir(host.paths.snapshots)
        _delete(host, first)
        taken = _save(host, status, deadline)
        _delete(host, later)
        return taken


def require_room(host: Host, *, keep: Path) -> tuple[Path, ...]:
    """The snapshots that `take` would delete to make room. Refused if it would find no room without
    deleting the snapshot `keep`."""
    status = etcd_status(host)
    old = [one for one in _deletable(host, status) if path(host, one.taken).name != keep.name]
    doomed = retention.make_room(old, status.db_size_bytes, _free_bytes(host))
    return tuple(path(host, snapshot.taken) for snapshot in doomed)


def _free_bytes(host: Host) -> int:
    folder = host.paths.snapshots
    return host.machine.free_bytes(folder if host.files.exists(folder) else folder.parent)


def _save(host: Host, status: EtcdStatus, deadline: Deadline) -> datetime:
    etcd = host.etcd_at(LOCALHOST)
    local = not status.leader
    # with a leader this read is linearizable: the snapshot then has every acknowledged write
    before = etcd.count_keys(local=local)
    taken = _unused_time(host)
    partial = path(host, taken, PARTIAL)
    host.console.waiting(f"taking a snapshot of etcd: {status.db_size_bytes / 2**20:.2f} MB")
    environment = local_status.etcdctl_environment(host)
    names = ("ENDPOINTS", "CACERT", "CERT", "KEY")
    options = [f"--{name.lower()}={environment[f'ETCDCTL_{name}']}" for name in names]
    argv = ("etcdctl", *options, "snapshot", "save", str(partial))
    host.proc.run(argv, timeout_seconds=deadline.remaining(host.clock))
    if not host.snapshots.sync_and_verify(partial):
        raise _damaged(partial, "its checksum is not that of its bytes")
    revision, _ = inspect(host, partial, timeout_seconds=deadline.remaining(host.clock))
    revision = max(revision, before.revision)
    note = SnapshotNote(
        cluster_id=EtcdClusterId(status.cluster_id),
        revision=revision,
        keys=etcd.count_keys(revision=revision, local=local).count,
        etcd_version=status.version,
        without_leader=local,
    )
    _commit(host, taken, note)
    return taken


def etcd_status(host: Host) -> EtcdStatus:
    try:
        return host.etcd_at(LOCALHOST).status()
    except EtcdError as error:
        if cause_of(error) is not Cause.BARRED:
            raise
        raise Refused(
            "snapshot-etcd-auth",
            "etcd's users are enabled, and it refuses keel: no snapshot can be taken",
            f"{DISABLE_USERS}; or take one by hand, with `etcdctl --user root snapshot save FILE`",
        ) from error


def adopt(
    host: Host, database: Path, cluster: EtcdClusterId, keys: int | None
) -> tuple[Path, SnapshotNote]:
    """Move a stopped etcd's database here as a snapshot, replacing equal ones. Hold the lock."""
    _sweep(host)
    taken = _unused_time(host)
    partial = path(host, taken, PARTIAL)
    host.files.rename(database, partial)
    host.snapshots.finish(partial)
    revision, _ = inspect(host, partial)
    note = SnapshotNote(
        cluster_id=cluster,
        revision=revision,
        keys=keys,
        etcd_version=host.machine.etcd_version() or "",
    )
    old = [one for one in stored(host) if path(host, one.taken).name not in protected(host)]
    same = [snapshot for snapshot in old if load_note(host, snapshot.taken) == note]
    _commit(host, taken, note)
    _delete(host, same)
    return path(host, taken), note


def _commit(host: Host, taken: datetime, note: SnapshotNote) -> None:
    host.save(path(host, taken, NOTE), note)
    host.files.rename(path(host, taken, PARTIAL), path(host, taken))


def _deletable(host: Host, status: EtcdStatus) -> tuple[Snapshot, ...]:
    """None during a corruption alarm, when a new one may be bad; never one that a restore needs;
    and never the newest one of an earlier cluster, which may be about to be restored."""
    if any(f"alarm:{Alarm.CORRUPT}" in error for error in status.errors):
        return ()
    notes = {old.taken: load_note(host, old.taken) for old in reversed(stored(host))}
    newest_of = {note.cluster_id: taken for taken, note in notes.items() if note}
    earlier = (taken for cluster, taken in newest_of.items() if cluster != status.cluster_id)
    kept = protected(host) | {path(host, taken).name for taken in earlier}
    return tuple(old for old in stored(host) if path(host, old.taken).name not in kept)


def protected(host: Host) -> frozenset[str]:
    """The names of the snapshots that a restore needs, or that undo the last one."""
    return frozenset(os.fsdecode(host.files.read(host.paths.restoring) or b"").splitlines())


def protect(host: Host, names: Collection[str]) -> None:
    """From now on, exactly these snapshots are protected from deletion."""
    host.files.write(host.paths.restoring, os.fsencode("\n".join(sorted(names))))


def inspect(host: Host, file: Path, *, timeout_seconds: float = SAVE_SECONDS) -> tuple[int, int]:
    """Have etcdutl read the whole file; Refused when it is damaged. Returns the newest record's
    revision (etcd's own is higher after a compacted deletion), and the number of records."""
    argv = ("etcdutl", "snapshot", "status", "--write-out=json", str(file))
    output = host.proc.run(argv, timeout_seconds=timeout_seconds).stdout
    try:
        status = json.loads(output)
        return int(status["revision"]), int(status["totalKey"])
    except (ValueError, KeyError, TypeError) as error:
        raise _damaged(file, "etcdutl does not say its revision") from error


def _damaged(file: Path, why: str) -> Refused:
    return Refused(
        "snapshot-damaged",
        f"{file} is no good snapshot: {why}",
        "`keel mesh etcd backup now` takes another; if that is damaged too, see `dmesg`",
    )


def _unused_time(host: Host) -> datetime:
    taken = host.clock.now().replace(microsecond=0)
    while host.files.exists(path(host, taken)):
        taken += timedelta(seconds=1)
    return taken


def _sweep(host: Host) -> None:
    """Delete the files that interrupted snapshots left behind."""
    directory = host.paths.snapshots
    names = host.files.names(directory)
    for match in filter(None, map(NAME.fullmatch, names)):
        name, time, suffix = match.group(0, 1, 2)
        is_partial = suffix.startswith(PARTIAL)  # etcdctl appends .part while it writes
        is_orphaned_note = suffix == NOTE and f"{time}{DATA}" not in names
        if is_partial or is_orphaned_note:
            host.files.remove(directory / name)


def load_note(host: Host, taken: datetime) -> SnapshotNote | None:
    """None also for a damaged note: the snapshot itself may be good."""
    return store.load_hint(host, SnapshotNote, path(host, taken, NOTE))


def locked(host: Host, what: str, wait_seconds: float) -> AbstractContextManager[None]:
    return host.locks.hold(host.paths.snapshot_lock, what=what, wait_seconds=wait_seconds)


def _delete(host: Host, snapshots: Sequence[Snapshot]) -> None:
    for snapshot in snapshots:
        host.files.remove(path(host, snapshot.taken))
        host.files.remove(path(host, snapshot.taken, NOTE))
