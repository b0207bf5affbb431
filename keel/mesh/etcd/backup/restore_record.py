"""Remembers the snapshot that undoes a restore, and protects the snapshots that a restore needs.

(U1) The snapshot that undoes a restore is recorded on disk before the restore's first write.
(U2) Until a restore completes, a further restore of the same file in this mesh names that same
     snapshot. A restore of another file is a new one, and only mentions the interrupted one:
     another member may have completed that, and the cluster has been in use since.
(U3) That snapshot is never deleted before a later restore has completed.
"""

from datetime import datetime
from pathlib import Path

from keel import codec
from keel.errors import Refused, StateCorrupt
from keel.mesh.etcd.backup import snapshots
from keel.ports import Host
from keel.record_types import StateRecord
from keel.types import MeshId


class UnfinishedRestore(StateRecord, frozen=True, kw_only=True):
    mesh: MeshId
    undo: str
    """The name of the snapshot that has the data from before the first write."""
    source: str
    """The name of the file that was being restored."""
    time: datetime


def unfinished(host: Host, mesh: MeshId, source: Path) -> Path | None:
    """The snapshot that undoes an interrupted restore which a restore of `source` continues; None
    if there is no such restore (U2)."""
    path = host.paths.unfinished_restore
    try:
        record = host.load(UnfinishedRestore, path)
    except StateCorrupt as error:
        raise Refused(
            "restore-record-damaged",
            f"a restore was interrupted, and its record {path} is damaged",
            "the data from before that restore is in one of the snapshots that"
            f" {host.paths.restoring} lists. Copy those elsewhere, run `mv {path} {path}.damaged`,"
            " then run this again",
        ) from error
    if record is None or record.mesh != mesh:
        return None
    undo = host.paths.snapshots / record.undo
    if not host.files.exists(undo):
        host.console.say(f"the snapshot from before the interrupted restore is missing: {undo}")
        return None
    if record.source != source.name:
        host.console.say(
            f"a restore of {record.source} was interrupted at {codec.format_time(record.time)};"
            f" the data from before it is in {undo}"
        )
        return None
    return undo


def begin(host: Host, mesh: MeshId, source: Path, undo: Path) -> None:
    """Call this before the first write (U1)."""
    snapshots.protect(host, {*snapshots.protected(host), undo.name})
    now = host.clock.now().replace(microsecond=0)
    record = UnfinishedRestore(mesh=mesh, undo=undo.name, source=source.name, time=now)
    host.save(host.paths.unfinished_restore, record)


def complete(host: Host, *kept: Path) -> None:
    """Call this after the last write. Only these snapshots stay protected (U3)."""
    snapshots.protect(host, {snapshot.name for snapshot in kept})
    host.files.remove(host.paths.unfinished_restore)
