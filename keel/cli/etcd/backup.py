"""The commands of `keel mesh etcd backup`: now, list, copy and open."""

from contextlib import suppress
from pathlib import Path

from keel.cli import next_steps, render
from keel.cli.command_types import Report, absolute, argument, changes, flag, reads, report
from keel.formats import codec
from keel.mesh.etcd.backup import copies, daily, encryption, snapshots
from keel.mesh.etcd.cluster import non_member
from keel.mesh.etcd_ids import id_text
from keel.mesh.node import sandbox, spec_file, store, tend_steps
from keel.mesh.reconcile import tend
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Exit, LockHeld, taking_back
from keel.values.record_types import replace

_WITHOUT_LEADER = "etcd has no leader, so the snapshot may lack the cluster's newest writes"
_COPIED_BEFORE = "Nothing to do: the newest snapshot was already copied to every destination."
_NEW_COPY_HINT = "hint: run `keel mesh etcd backup now` to take and copy a new snapshot"
_ONLY_HERE = "no copy left this machine, because backup.copies in the spec has no destination"
_BEFORE_JOIN = "is from before this node joined, and may have the data of another mesh"
_NO_DESTINATION = "Nothing to do: backup.copies in the spec has no destination."


@changes(
    "keel mesh etcd backup now",
    flag("--if-due", "take the snapshot only if the daily snapshot or a retry is due"),
)
def now(host: Host, *, if_due: bool) -> Report:
    """Take a snapshot of etcd's data, verify it, and print its path.

    The snapshot has every write that etcd had acknowledged when the command started. If etcd has no
    leader, the snapshot may lack the newest writes, and the command warns about that.

    The command then deletes old snapshots that exceed backup.keep or backup.limit_mb in the spec,
    and copies the new snapshot to the destinations in backup.copies. The exit status is 4 if a copy
    fails, or if `keel mesh etcd restore` could not read the snapshot.

    Every member of the etcd cluster runs this command automatically once a day.
    """
    node = store.require(host)
    spec = spec_file.load(host)
    if if_due and not daily.is_due(host, node):
        return _copy_newest(host)
    with non_member.explaining(host, rule_names.SNAPSHOT_NOT_VOTER):
        taken = daily.take_scheduled(host, spec) if if_due else daily.take(host, spec)
    note = snapshots.load_note(host, taken)
    path = str(snapshots.path(host, taken))
    without_leader = note is not None and note.without_leader
    readable = not snapshots.problem_of(host, taken)
    notes = [_WITHOUT_LEADER] if without_leader else []
    if not (spec.backup.copies or if_due):
        notes.append(_ONLY_HERE)
    if not readable:
        notes.append(f"hint: {daily.UNREADABLE_REMEDY}")
    copied = _copy_newest(host)
    if not if_due:
        notes += sandbox.notes_on_snapshots(host)
        _update_warnings(host)
    result = report(
        "keel.snapshot/1",
        "\n".join(filter(None, (path, copied.text))),
        path=path,
        without_leader=without_leader,
        readable=readable,
        copies=copied.document,
        notes=(*notes, *copied.notes),
        exit=copied.exit if readable else Exit.INCOMPLETE,
    )
    return replace(result, failed=result.exit is not Exit.DONE)


@reads("keel mesh etcd backup list --json")
def list_snapshots(host: Host) -> Report:
    """List the snapshots of etcd's data on this node, newest first.

    Each row shows the snapshot's path, time and size, the ID of its cluster, etcd's revision at
    that time, and the number of keys. A note follows for each snapshot that keel could not read
    when it was taken. Copies at other destinations are not listed.

    A snapshot from before this node joined the mesh gets no row, because it may have the data of
    another mesh. A note names its path.
    """
    rows = []
    problems = []
    stored = snapshots.stored(host)
    earlier = [
        str(snapshots.path(host, one.taken)) for one in snapshots.on_disk(host) if one not in stored
    ]
    for snapshot in stored:
        note = snapshots.load_note(host, snapshot.taken)
        rows.append(
            {
                "path": str(snapshots.path(host, snapshot.taken)),
                "time": codec.format_time(snapshot.taken),
                "size_bytes": snapshot.size_bytes,
                "cluster_id": id_text(note.cluster_id) if note else None,
                "revision": note.revision if note else None,
                "keys": note.keys if note else None,
            }
        )
        problems.append(note.problem if note else "")
    return report(
        "keel.snapshots/1",
        render.table(("PATH", "TIME", "BYTES", "CLUSTER", "REVISION", "KEYS"), rows),
        snapshots=[
            row | {"problem": problem or None} for row, problem in zip(rows, problems, strict=True)
        ],
        before_join=earlier,
        notes=[
            *(f"keel cannot read a snapshot: {problem}" for problem in problems if problem),
            *(f"{path} {_BEFORE_JOIN}" for path in earlier),
        ],
    )


@changes("keel mesh etcd backup copy")
def copy(host: Host) -> Report:
    """Copy the newest snapshot to every destination that does not have it yet.

    The destinations are listed in backup.copies in the spec. Each copy is encrypted to
    backup.recipient, or else to the mesh's recovery key. With neither, copies are not encrypted.

    In a directory, keel keeps backup.keep copies from this node and deletes the older ones. Copies
    of another mesh or of an earlier cluster are never deleted.

    The exit status is 4 if a copy fails. keel retries a failed copy within minutes.
    """
    copied = _copy_newest(host)
    _update_warnings(host)
    if copied.text or copied.notes:
        return copied
    if not spec_file.load(host).backup.copies:
        return replace(copied, text=_NO_DESTINATION)
    return replace(copied, text=_COPIED_BEFORE, notes=(_NEW_COPY_HINT,))


def _update_warnings(host: Host) -> None:
    """Run the tend's snapshot step, because `status` shows the last result of that step. If a tend
    is already running, the step is left to that tend."""
    if not host.dry_run:
        with suppress(LockHeld), host.locks.hold(host.paths.tend_lock, what="the etcd state"):
            tend.Pass(host).run(tend_steps.SNAPSHOT)


def _copy_newest(host: Host) -> Report:
    spec = spec_file.load(host)
    outcome = copies.Outcome()
    if spec.backup.copies:
        outcome = copies.copy(host, spec.backup, store.require(host))
    notes = [f"cannot copy the snapshot to {failure}" for failure in outcome.missing]
    if notes:
        notes.append(f"hint: {copies.REMEDY}")
    if spec.unread:
        notes.append(
            f"using the last valid backup.copies, because the spec is invalid: {spec.unread}"
        )
    result = report(
        "keel.copied/1",
        "\n".join(f"Copied the snapshot to {place}." for place in outcome.took),
        took=outcome.took,
        missing=outcome.missing,
        notes=(*outcome.notes, *notes),
        exit=Exit.INCOMPLETE if outcome.missing else Exit.DONE,
    )
    return replace(result, failed=bool(outcome.missing))


@changes(
    "keel mesh etcd backup open copy.age --key recovery.key --to old.db",
    argument("file", "FILE", "the encrypted copy", type=absolute),
    argument("--key", "FILE", "read the private key from FILE", type=absolute, required=True),
    argument("--to", "FILE", "write the snapshot to this new file", type=absolute, required=True),
    needs_root=False,
)
def decrypt(host: Host, *, file: Path, key: Path, to: Path) -> Report:
    """Decrypt a copy of a snapshot (.sealed or .age) into a new file.

    The command refuses a copy that is damaged or was encrypted for another key. It works on any
    machine that has keel, and does not need root if you can access the files.

    You do not need this command for a restore, because `keel mesh etcd restore` accepts an
    encrypted copy with --key.
    """
    encryption.begin_new_file(host, to)
    with taking_back():  # A partly decrypted file is removed.
        encryption.decrypt(host, file, key, to)
    # The operator's own computer is the right place for the key.
    is_member = host.machine.is_root() and host.files.exists(host.paths.genesis)
    notes = next_steps.as_notes(next_steps.delete_key(key) if is_member else ())
    return report("keel.opened/1", str(to), path=str(to), notes=notes, verbatim=True)
