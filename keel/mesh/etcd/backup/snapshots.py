"""Takes snapshots of the local etcd, stores them on disk, and deletes old snapshots.

Invariants:
* A snapshot gets its final name only when it is complete, verified and durable.
* (S1) The newest snapshot is never deleted before a new snapshot has its final name. Only a refused
  command deletes the snapshot that it has added.
* (S2) A snapshot that a restore needs, or that undoes the last restore, is never deleted.
* (S3) Pruning never deletes the newest snapshot of an earlier cluster, because the operator may be
  about to restore it.
* (S4) Nothing is pruned while etcd has a corruption alarm, because a new snapshot may be corrupt.
* (S5) A file that the operator stores in the directory is never deleted, unless it has the name of
  a snapshot, of a snapshot's note or of one of keel's temporary files.
* Snapshots have a separate lock, so a slow snapshot does not block keel's other work.
* (S6) Every new snapshot is read as a restore would read it, before it gets its final name. If only
  etcdutl can read the snapshot, it is kept with the problem in its note, and the cluster's last
  readable snapshot is not deleted.
* (S7) A snapshot from before this node joined is never offered or copied as one of this mesh. It
  may be of another mesh, whose revisions and times say nothing about this mesh's data.

Before it takes the new snapshot, `take` deletes only as many old snapshots as the disk space
requires. It applies backup.keep and backup.limit_mb after the new snapshot has its final name.
"""

import contextlib
import errno
import json
import os
import re
from collections.abc import Collection, Sequence
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from pathlib import Path

from keel.mesh.etcd.backup import retention
from keel.mesh.etcd.backup.retention import Snapshot
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcd_errors import DISABLE_USERS, Cause, cause_of, corrupt_members
from keel.mesh.etcdstate import Stage, files
from keel.mesh.node import store
from keel.ports import Deadline, Host, Pace
from keel.ports.etcd import EtcdStatus
from keel.results import rule_names
from keel.results.errors import DiskTrouble, EtcdError, ProcFailed, Refused, StateCorrupt
from keel.results.outcome import Row
from keel.spec.model import Backup
from keel.values.record_types import StateRecord
from keel.values.types import LOCALHOST, EtcdClusterId, SigningKey

SAVE_SECONDS = 3600.0  # enough to copy etcd's largest database (8 GB) on a slow disk
TAKE_BACK_SECONDS = 5.0
NAME = re.compile(r"(\d{8}T\d{6}Z)(\..*)")
DATA = ".db"
NOTE = ".json"
PARTIAL = ".new"
ENCRYPTED = ".sealed"


class SnapshotNote(StateRecord, frozen=True, kw_only=True):
    """Facts about a snapshot, stored beside it.

    `keys` is the number of keys at the snapshot's revision, or None if they could not be counted.
    `without_leader` means that the snapshot may lack the newest writes. `problem` says why a
    restore could not read the snapshot (S6). `member` is the key that this node had (S7).
    """

    cluster_id: EtcdClusterId
    revision: int
    keys: int | None = None
    etcd_version: str
    without_leader: bool = False
    problem: str = ""
    member: SigningKey | None = None


def stored(host: Host) -> tuple[Snapshot, ...]:
    """The snapshots of this mesh (S7), newest first."""
    return tuple(one for one in on_disk(host) if not is_from_before_join(host, one.taken))


def is_from_before_join(host: Host, taken: datetime) -> bool:
    """A node gets a new key with each join (S7). If the note has no key, the time decides.

    A snapshot of the present cluster is of this mesh in any case. Damaged state hides no snapshot.
    """
    if not host.files.exists(host.paths.genesis):
        return False
    note = load_note(host, taken)
    with contextlib.suppress(StateCorrupt):
        if note is not None and note.cluster_id == files.load_cluster(host).cluster_id:
            return False
    with contextlib.suppress(StateCorrupt):
        if note is not None and note.member is not None:
            return note.member != store.own_key(host)
        node = store.require(host)
        admission = node.me.admission if node.me else node.view.former.get(node.key)
        return taken < (admission or node.roster.founding.genesis).time
    return False


def on_disk(host: Host) -> tuple[Snapshot, ...]:
    """All snapshots on this disk, newest first."""
    host.files.require_mounted(host.paths.snapshots.parent)
    matches = map(NAME.fullmatch, sorted(host.files.names(host.paths.snapshots), reverse=True))
    times = []
    for match in matches:
        if match and match[2] == DATA:
            with contextlib.suppress(ValueError):  # keel did not write an invalid date
                times.append(datetime.fromisoformat(match[1]))
    return tuple(Snapshot(taken=t, size_bytes=host.snapshots.size(path(host, t))) for t in times)


def newest(host: Host) -> datetime | None:
    """The time of the newest snapshot. Ignores snapshots that a wrong clock dated in the future."""
    limit = host.clock.now() + timedelta(minutes=1)  # _unused_time may add some seconds
    times = (snapshot.taken for snapshot in on_disk(host) if snapshot.taken <= limit)
    return next((taken for taken in times if not is_from_before_join(host, taken)), None)


def path(host: Host, taken: datetime, kind: str = DATA) -> Path:
    return host.paths.snapshots / f"{taken.strftime('%Y%m%dT%H%M%SZ')}{kind}"


def take(
    host: Host, wanted: Backup | None = None, *, timeout_seconds: float = SAVE_SECONDS
) -> datetime:
    """Take a snapshot, prune the old snapshots to the limits in `wanted`, and return the new
    snapshot's time."""
    deadline = Deadline.after(host.clock, timeout_seconds)
    with locked(host, timeout_seconds):
        if not host.dry_run:  # clean up first, because leftover files may fill the disk
            _sweep(host)
            host.files.remove(host.paths.salvaged_data)
            host.files.remove(host.paths.opened_snapshot)
        status = etcd_status(host)
        refuse_corrupt(host, status, "`keel mesh etcd backup now`")
        old = _deletable(host, status)
        size = status.db_size_bytes
        for_space = retention.make_room(old, size, _free_bytes(host))
        new = Snapshot(taken=host.clock.now(), size_bytes=size)
        kept = (new, *(snapshot for snapshot in old if snapshot not in for_space))
        over_limit = retention.surplus(kept, wanted) if wanted else ()
        file = str(path(host, new.taken))
        host.begin(
            *_deletion_steps(host, for_space, "to free disk space"),
            *_deletion_steps(host, over_limit, "to stay within backup.keep and backup.limit_mb"),
            (True, "take-snapshot", file, f"save etcd's data ({size / 2**20:.2f} MB) to {file}"),
        )
        host.files.make_dir(host.paths.snapshots)
        _delete(host, for_space)
        taken = _save(host, status, deadline)
        host.files.remove(host.paths.snapshot_failure)  # any new snapshot ends that warning
        deletable = _deletable(host, status)  # the new snapshot may be unreadable (S6)
        _delete(host, [snapshot for snapshot in over_limit if snapshot in deletable])
        return taken


def refuse_corrupt(host: Host, status: EtcdStatus, command: str) -> None:
    if status.member_id in local_status.corrupt_ids(host, status):
        remedy = f"run {command} on a member whose data is not corrupt"
        raise Refused("snapshot-corrupt", "etcd's data on this member is corrupt", remedy)


def take_back(host: Host, taken: datetime) -> None:
    """Delete a snapshot that this command has just taken, unless it is the only one (S1)."""
    with locked(host, TAKE_BACK_SECONDS):
        own = [one for one in _deletable(host, etcd_status(host)) if one.taken == taken]
        if own and len(stored(host)) > 1:
            _delete(host, own)
            host.console.say(f"Deleted {path(host, taken)}, because the change did not take place.")


def _deletion_steps(host: Host, old: Sequence[Snapshot], purpose: str) -> list[Row]:
    names = [str(path(host, snapshot.taken)) for snapshot in old]
    return [(True, "delete", name, f"delete the old snapshot {name} {purpose}") for name in names]


def require_room(host: Host, *, keep: Path) -> tuple[Path, ...]:
    """For a restore: return the snapshots that `take` would delete to free disk space. Raises
    Refused if there would not be enough space without deleting the snapshot `keep`."""
    status = etcd_status(host)
    old = [one for one in _deletable(host, status) if path(host, one.taken).name != keep.name]
    for_space = retention.make_room(
        old, status.db_size_bytes, _free_bytes(host), next_step="retry the restore"
    )
    return tuple(path(host, snapshot.taken) for snapshot in for_space)


def _free_bytes(host: Host) -> int:
    folder = host.paths.snapshots
    return host.machine.free_bytes(folder if host.files.exists(folder) else folder.parent)


def _save(host: Host, status: EtcdStatus, deadline: Deadline) -> datetime:
    taken = _unused_time(host)
    seconds = deadline.remaining(host.clock)
    revision = download(host, status, path(host, taken, PARTIAL), timeout_seconds=seconds)
    _complete(host, status, taken, revision, deadline)
    return taken


def download(host: Host, status: EtcdStatus, file: Path, *, timeout_seconds: float) -> int:
    """Copy the local etcd's database to `file`. Returns a revision that the copy includes."""
    # With a leader this read is linearizable, so the snapshot has every acknowledged write.
    before = host.etcd_at(LOCALHOST).count_keys(local=not status.leader)
    host.console.waiting(f"Taking a snapshot of etcd ({status.db_size_bytes / 2**20:.2f} MB)")
    environment = local_status.etcdctl_environment(host)
    names = ("ENDPOINTS", "CACERT", "CERT", "KEY")
    options = [f"--{name.lower()}={environment[f'ETCDCTL_{name}']}" for name in names]
    argv = ("etcdctl", *options, "snapshot", "save", str(file))
    run_writer(host, argv, file, timeout_seconds=timeout_seconds)
    return before.revision


def add(host: Host, file: Path, revision: int) -> datetime:
    """Turn a new `download` into a snapshot. The caller must hold the lock."""
    taken = _unused_time(host)
    host.files.rename(file, path(host, taken, PARTIAL))
    _complete(host, etcd_status(host), taken, revision, Deadline.after(host.clock, SAVE_SECONDS))
    return taken


def _complete(
    host: Host, status: EtcdStatus, taken: datetime, included: int, deadline: Deadline
) -> None:
    """Verify the partial file, and give it its note and its final name."""
    etcd, local, partial = host.etcd_at(LOCALHOST), not status.leader, path(host, taken, PARTIAL)
    if not host.snapshots.sync_and_verify(partial):
        raise _damaged(partial, "the checksum does not match the content")
    revision, _ = inspect(host, partial, timeout_seconds=deadline.remaining(host.clock))
    revision = max(revision, included)
    note = SnapshotNote(
        cluster_id=EtcdClusterId(status.cluster_id),
        revision=revision,
        keys=etcd.count_keys(revision=revision, local=local).count,
        etcd_version=status.version,
        without_leader=local,
        member=store.own_key(host),
        problem=_read_through(host, taken, deadline),
    )
    _commit(host, taken, note)


def run_writer(host: Host, argv: Sequence[str], target: Path, *, timeout_seconds: float) -> None:
    """Run a program that writes `target`. The disk may fill up although its space was checked."""
    try:
        host.proc.run(argv, timeout_seconds=timeout_seconds)
    except ProcFailed as error:
        if "no space left on device" in error.stderr_tail.lower():
            raise DiskTrouble(target, errno.ENOSPC) from error
        raise


def _read_through(host: Host, taken: datetime, deadline: Deadline) -> str:
    """Read a new snapshot (S6). Returns the problem, or "" if a restore can read the snapshot."""
    name = path(host, taken)
    pace = Pace(host.clock)
    problem = ""
    try:
        for number in host.snapshots.read_through(path(host, taken, PARTIAL), name):
            if deadline.passed(host.clock):
                problem = f"reading {name} timed out"
                break
            if pace.due():
                host.console.waiting(f"Reading the new snapshot: {number} records done")
    except Refused as error:
        problem = error.summary()
    if problem:
        host.console.say(f"etcdutl accepts the new snapshot, but keel cannot read it: {problem}.")
    return problem


def etcd_status(host: Host) -> EtcdStatus:
    """Return the local etcd's status. Raises Refused if keel cannot read its keys at this stage."""
    try:
        status = host.etcd_at(LOCALHOST).status()
    except EtcdError as error:
        if files.load_cluster(host).stage is not Stage.FORMED:
            raise _not_a_voter("this node has not joined an etcd cluster yet") from error
        if cause_of(error) is not Cause.AUTH_REQUIRED:
            raise
        raise Refused(
            "snapshot-etcd-auth",
            "cannot take a snapshot: etcd rejects keel, because user authentication is enabled",
            f"run {DISABLE_USERS}, then retry. To take a snapshot without keel, run"
            ' `eval "$(keel mesh etcd env)"; etcdctl --user root snapshot save FILE`',
        ) from error
    if status.learner and status.leader:  # Without a leader, a snapshot needs only local reads.
        raise _not_a_voter("this member is still a learner, and may lack the newest data")
    return status


def _not_a_voter(problem: str) -> Refused:
    return Refused(
        rule_names.SNAPSHOT_NOT_VOTER,
        problem,
        "run this command on a voter, or wait until this node is a voter. `keel mesh etcd status`"
        " shows the voters, and what this node is waiting for",
    )


def adopt(
    host: Host, database: Path, cluster: EtcdClusterId, keys: int | None
) -> tuple[Path, SnapshotNote]:
    """Turn a stopped etcd's database into a snapshot, and delete earlier snapshots of the same
    data. The caller must hold the lock."""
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
        member=store.own_key(host) if host.files.exists(host.paths.genesis) else None,
        problem=_read_through(host, taken, Deadline.after(host.clock, SAVE_SECONDS)),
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
    """The snapshots that may be pruned (S2, S3, S4, S6), newest first."""
    if corrupt_members(status):
        return ()
    notes = {old.taken: load_note(host, old.taken) for old in reversed(on_disk(host))}
    newest_of = {note.cluster_id: taken for taken, note in notes.items() if note}
    earlier = (taken for cluster, taken in newest_of.items() if cluster != status.cluster_id)
    readable = {note.cluster_id: t for t, note in notes.items() if note and not note.problem}
    last_readable = (taken for cluster, taken in readable.items() if taken != newest_of[cluster])
    kept = protected(host) | {path(host, taken).name for taken in (*earlier, *last_readable)}
    return tuple(old for old in on_disk(host) if path(host, old.taken).name not in kept)


def protected(host: Host) -> frozenset[str]:
    """The names of the snapshots that a restore needs, or that undo the last restore."""
    return frozenset(os.fsdecode(host.files.read(host.paths.restoring) or b"").splitlines())


def protect(host: Host, names: Collection[str]) -> None:
    """Replace the set of snapshots that are protected from deletion (S2)."""
    host.files.write(host.paths.restoring, os.fsencode("\n".join(sorted(names))))


def inspect(host: Host, file: Path, *, timeout_seconds: float = SAVE_SECONDS) -> tuple[int, int]:
    """Have etcdutl read the whole file, which fails if the file is damaged.

    Returns the revision of the newest record, and the number of records. etcd's own revision is
    higher if the newest change was a deletion that has been compacted.
    """
    argv = ("etcdutl", "snapshot", "status", "--write-out=json", str(file))
    output = host.proc.run(argv, timeout_seconds=timeout_seconds).stdout
    try:
        status = json.loads(output)
        return int(status["revision"]), int(status["totalKey"])
    except (ValueError, KeyError, TypeError) as error:
        raise _damaged(file, "etcdutl did not report a revision") from error


def _damaged(file: Path, why: str) -> Refused:
    return Refused(
        "snapshot-damaged",
        f"cannot verify {file}: {why}",
        "run the command again. If the error repeats, check `dmesg` for disk errors",
    )


def _unused_time(host: Host) -> datetime:
    taken = host.clock.now().replace(microsecond=0)
    while host.files.exists(path(host, taken)):
        taken += timedelta(seconds=1)
    return taken


def _sweep(host: Host) -> None:
    """Delete the files that interrupted snapshots left behind (S5)."""
    directory = host.paths.snapshots
    names = host.files.names(directory)
    for match in filter(None, map(NAME.fullmatch, names)):
        name, time, suffix = match.group(0, 1, 2)
        is_partial = suffix.startswith(PARTIAL)  # etcdctl appends .part while it writes
        is_orphaned_note = suffix == NOTE and f"{time}{DATA}" not in names
        if is_partial or is_orphaned_note:
            host.files.remove(directory / name)


def load_note(host: Host, taken: datetime) -> SnapshotNote | None:
    """Returns None if the note is missing or damaged. The snapshot itself may still be good."""
    return store.load_optional(host, SnapshotNote, path(host, taken, NOTE))


def problem_of(host: Host, taken: datetime) -> str:
    """Why a restore could not read this snapshot when it was taken, or "" (S6)."""
    note = load_note(host, taken)
    return note.problem if note else ""


def cluster_of(host: Host, taken: datetime) -> EtcdClusterId | None:
    note = load_note(host, taken)
    return note.cluster_id if note else None


def locked(host: Host, wait_seconds: float) -> AbstractContextManager[None]:
    return host.locks.hold(
        host.paths.snapshot_lock, what="the snapshots", wait_seconds=wait_seconds
    )


def _delete(host: Host, snapshots: Sequence[Snapshot]) -> None:
    for snapshot in snapshots:
        host.files.remove(path(host, snapshot.taken))
        host.files.remove(path(host, snapshot.taken, NOTE))
