"""Opens the data that a restore writes: a snapshot file, or a new copy of the running etcd.

Every snapshot has etcd's history since its last compaction. So the history of the running etcd is
read from a snapshot too, which no compaction can shorten during the restore.

Invariants:
* A restore from the running etcd's history saves and protects that snapshot before the checks,
  whose hints may lead to a compaction. A dry run saves nothing, nor does a run without differences.
* Without a file, the history is always the current one, even after an interrupted restore. The
  saved history of that restore may be of another incident, with older values.
* A revision outside the history is refused, because the keys of that time would be incomplete.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from msgspec import Struct

from keel.mesh.etcd.backup import encryption, restore_history, retention, snapshots
from keel.mesh.etcd.backup.compare import differences, one_line, printable
from keel.mesh.etcd.backup.key_reader import read_all
from keel.mesh.etcd.backup.restore_protection import DECLARATIONS, Declared, declared
from keel.mesh.etcd.backup.restore_record import Request, Scope
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.snapshots import Selection, SnapshotContent
from keel.results.errors import DiskTrouble, Refused
from keel.values.types import LOCALHOST


class Source(Struct, frozen=True, kw_only=True):
    file: Path
    keys: SnapshotContent
    """Only the keys with the request's prefix."""
    declarations: Declared
    """The protected prefixes that the snapshot declares."""


@contextmanager
def opened(host: Host, node: Node, request: Request, *, saves: bool) -> Iterator[Source]:
    """The caller must hold the restore lock. Without `saves`, no file remains."""
    scope = request.scope
    selection = Selection(
        prefixes=(scope.prefix, DECLARATIONS), before=scope.before, with_deleted=scope.deleted
    )
    _remove_leftover(host)
    with ExitStack() as stack:  # An open file stays readable after its removal.
        if file := request.file:
            host.console.waiting("Reading the snapshot")
            with _decrypted(host, file, request.key) as plain:
                keys = stack.enter_context(host.open_snapshot(plain, file, selection))
            _require_checksum(request, file, keys)
        else:
            with _copy_of_etcd(host) as file:
                keys = stack.enter_context(host.open_snapshot(file, file, selection))
                if saves and restore_history.is_enough(scope, keys) and _differs(host, scope, keys):
                    file = snapshots.path(host, snapshots.add(host, file, keys.revision))
                    snapshots.protect(host, {*snapshots.protected(host), file.name})
                    host.console.say(f"Saved etcd's history in the snapshot {file}.")
            restore_history.require_choice(host, scope, keys)
        restore_history.require_revision(host, node, request, keys)
        declarations = declared(keys.with_prefix(DECLARATIONS))
        keys.keep_only(scope.prefix)
        if scope.prefix and not len(keys):
            source = "The snapshot" if request.file else "The history"
            when = f" before revision {scope.before}" if scope.before else ""
            name = one_line(printable(scope.prefix))
            host.console.say(f"{source} has no key that begins with '{name}'{when}.")
        yield Source(file=file, keys=keys, declarations=declarations)


def _differs(host: Host, scope: Scope, keys: SnapshotContent) -> bool:
    etcd = host.etcd_at(LOCALHOST)
    revision = etcd.count_keys(local=True).revision
    live = read_all(etcd, host.clock, revision, prefix=scope.prefix, or_newer=True)
    changes = differences(keys.with_prefix(scope.prefix), live)
    return any(change.now is None or not scope.only_missing for change in changes)


def _require_checksum(request: Request, file: Path, keys: SnapshotContent) -> None:
    if not keys.verified and not request.without_checksum:
        raise Refused(
            "snapshot-unreadable",
            f"{file} has no checksum, so keel cannot verify that the file is complete",
            "if the file is the member/snap/db of a stopped etcd, add --without-checksum."
            " Such a file may lack the last writes",
        )


@contextmanager
def _copy_of_etcd(host: Host) -> Iterator[Path]:
    status = snapshots.etcd_status(host)
    snapshots.refuse_corrupt(host, status, "this command")
    with _temporary(host, status.db_size_bytes, "reading etcd's history") as file:
        snapshots.download(host, status, file, timeout_seconds=snapshots.SAVE_SECONDS)
        yield file


@contextmanager
def _decrypted(host: Host, file: Path, key: Path | None) -> Iterator[Path]:
    """Yield the file itself, or a temporary decrypted copy if the file is encrypted."""
    if not _is_encrypted(host, file):
        yield file
        return
    if key is None:
        raise Refused(
            "snapshot-unreadable",
            f"{file} is encrypted",
            f"add --key FILE with {encryption.which_key(host, file)}",
        )
    with _temporary(host, host.snapshots.size(file.resolve()), f"decrypting {file}") as plain:
        encryption.decrypt(host, file, key, plain)
        yield plain


def _is_encrypted(host: Host, file: Path) -> bool:
    try:
        return os.path.isfile(file) and encryption.is_encrypted(host, file)  # a pipe would block
    except DiskTrouble:
        return False  # Host.open_snapshot reports why the file cannot be read


@contextmanager
def _temporary(host: Host, size_bytes: int, purpose: str) -> Iterator[Path]:
    """Yield a name for a new file. After a kill, the next restore or snapshot removes that file."""
    directory = host.paths.opened_snapshot
    with snapshots.locked(host, snapshots.SAVE_SECONDS):
        try:
            host.files.make_dir(directory)
            needed = size_bytes + retention.ETCD_BYTES
            if (free := host.machine.free_bytes(directory)) < needed:
                raise Refused(
                    "snapshot-no-room",
                    f"{purpose} needs {needed >> 20} MB of disk space, including a reserve"
                    f" for etcd. Only {free >> 20} MB are free",
                    f"free some space (see `df -h {host.paths.snapshots}`), or use another voter",
                )
            yield directory / "snapshot.db"
        finally:
            host.files.remove(directory)


def _remove_leftover(host: Host) -> None:
    if host.files.exists(host.paths.opened_snapshot):
        # Taking a snapshot also removes this directory, so the removal needs the lock.
        with snapshots.locked(host, snapshots.SAVE_SECONDS):
            host.files.remove(host.paths.opened_snapshot)
