"""`keel mesh etcd backup`."""

from contextlib import suppress
from pathlib import Path

from keel import codec
from keel.cli import render
from keel.cli.command_types import Report, absolute, argument, changes, flag, reads, report
from keel.errors import Exit, LockHeld
from keel.mesh.etcd.backup import copies, daily, encryption, snapshots
from keel.mesh.node import spec_file, store
from keel.mesh.reconcile import tend
from keel.ports import Host
from keel.record_types import replace

_WITHOUT_LEADER = (
    "etcd has no leader: this is what this member holds, and the newest writes may be missing"
)
_COPIED_BEFORE = (
    "the newest snapshot was already copied; `keel mesh etcd backup now` takes and copies a new one"
)
_NOWHERE = "nothing is copied: the spec names no place for it in backup.copies"


@changes(
    "keel mesh etcd backup now",
    flag("--if-due", "only when this member's turn of the day has come"),
)
def now(host: Host, *, if_due: bool) -> Report:
    """Prints its path. It has all that the cluster had acknowledged when the command began; its
    checksum and etcdutl's own reading of it were looked at. The tend starts the same once a day
    (keel-mesh-backup.service)."""
    node, spec = store.require(host), spec_file.load(host)
    if if_due and not daily.is_turn(host, node):
        return _copy_newest(host)
    taken = daily.take_scheduled(host, spec) if if_due else daily.take(host, spec)
    note = snapshots.load_note(host, taken)
    path = str(snapshots.path(host, taken))
    without_leader = note is not None and note.without_leader
    copied = _copy_newest(host)
    if not if_due:
        _update_warnings(host)
    return report(
        "keel.snapshot/1",
        "\n".join(filter(None, (path, copied.text))),
        path=path,
        without_leader=without_leader,
        copies=copied.document,
        notes=(*((_WITHOUT_LEADER,) if without_leader else ()), *copied.notes),
        exit=copied.exit,
    )


@reads("keel mesh etcd backup list --json")
def list_snapshots(host: Host) -> Report:
    """With the revision that each ends at, and how many keys it has."""
    rows = []
    for snapshot in snapshots.stored(host):
        note = snapshots.load_note(host, snapshot.taken)
        rows.append(
            {
                "path": str(snapshots.path(host, snapshot.taken)),
                "time": codec.format_time(snapshot.taken),
                "size_bytes": snapshot.size_bytes,
                "revision": note.revision if note else None,
                "keys": note.keys if note else None,
            }
        )
    text = render.table(("PATH", "TIME", "BYTES", "REVISION", "KEYS"), rows)
    return report("keel.snapshots/1", text, snapshots=rows)


@changes("keel mesh etcd backup copy")
def copy(host: Host) -> Report:
    """The destinations are backup.copies in the spec. With backup.recipient each copy is encrypted.
    A directory is pruned to backup.keep copies of this node, mesh and cluster. A copy that fails is
    retried every hour."""
    copied = _copy_newest(host)
    _update_warnings(host)
    if copied.text or copied.notes:
        return copied
    spec = spec_file.load(host)
    return replace(copied, notes=(_COPIED_BEFORE if spec.backup.copies else _NOWHERE,))


def _update_warnings(host: Host) -> None:
    """Status shows what the tend's step last found. A tend that is running does the same."""
    if not host.dry_run:
        with suppress(LockHeld), host.locks.hold(host.paths.tend_lock, what="the tend"):
            tend.Pass(host).run("snapshot")


def _copy_newest(host: Host) -> Report:
    spec = spec_file.load(host)
    outcome = copies.Outcome()
    if spec.backup.copies:
        outcome = copies.copy(host, spec.backup, store.require(host))
    notes = [f"not copied to {failure}" for failure in outcome.missing]
    if notes:
        notes.append(f"hint: {copies.REMEDY}")
    if spec.unread:
        notes.append(f"the spec is not valid, so its last valid backup.copies apply: {spec.unread}")
    return report(
        "keel.copied/1",
        "\n".join(f"copied to {place}" for place in outcome.took),
        took=outcome.took,
        missing=outcome.missing,
        notes=(*outcome.notes, *notes),
        exit=Exit.INCOMPLETE if outcome.missing else Exit.DONE,
    )


@changes(
    "keel mesh etcd backup key /root/backup.key",
    argument("file", "FILE", "a new file for the private key", type=absolute),
    needs_root=False,
)
def key(host: Host, *, file: Path) -> Report:
    """Writes a private key to a new file, and prints the public key for backup.recipient in every
    member's spec. Store the file outside the mesh. Only keel opens copies for this key; with an age
    or SSH public key as the recipient, copies also open without keel."""
    public = encryption.make_key(host, file)
    return report("keel.backup-key/1", public, recipient=public)


@changes(
    "keel mesh etcd backup open copy.sealed --key backup.key --to old.db",
    argument("file", "FILE", "an encrypted copy", type=absolute),
    argument("--key", "FILE", "the recipient's private key", type=absolute, required=True),
    argument("--to", "FILE", "a new file for the snapshot", type=absolute, required=True),
    needs_root=False,
)
def decrypt(host: Host, *, file: Path, key: Path, to: Path) -> Report:
    """Decrypts a .sealed or .age copy into a new file. A copy that is damaged or is for another key
    is refused. Works on any machine with keel, and needs no root for your own files."""
    encryption.begin_new_file(host, to)
    encryption.decrypt(host, file, key, to)
    return report("keel.opened/1", str(to), path=str(to))
