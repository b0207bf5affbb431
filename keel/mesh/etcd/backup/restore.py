"""`keel mesh etcd restore`: set the cluster's keys back to those of a snapshot.

The differences are written into the running cluster. So no member stops, watchers get ordinary
events, no revision repeats, and a new cluster works the same.
(R1) A restore first compares everything and makes its checks. A dry run does exactly the same.
(R2) Before the first write, the cluster's data is in a snapshot that is recorded and named.
(R3) A key that has a lease, in the snapshot or in the cluster, is changed only on request.
(R4) A second run completes an interrupted one.
"""

import os
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from msgspec import Struct, field

from keel.errors import DiskTrouble, Refused
from keel.mesh.etcd.backup import (
    encryption,
    restore_checks,
    restore_record,
    restore_writes,
    retention,
    snapshots,
)
from keel.mesh.etcd.backup.compare import Change, Progress, differences, printable
from keel.mesh.etcd.backup.key_reader import read_all
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.outcome import Plan, Row
from keel.ports import Host
from keel.ports.etcd import KeyCount
from keel.ports.snapshots import SnapshotContent
from keel.types import LOCALHOST

MAX_SHOWN = 20
LEASED = "leased"
LOSSES = {
    "deleted": ("delete", "created after the snapshot"),
    "changed": ("set-back", "changed after the snapshot"),
}
"""The kinds of change that lose newer data, with the action and the reason in the plan."""


class Request(Struct, frozen=True, kw_only=True):
    file: Path
    key: Path | None = None
    """The private key for an encrypted copy."""
    without_checksum: bool = False
    leased_keys: bool = False


class Survey(Struct):
    """The changes counted by kind (Change.restored, or LEASED for a key that is skipped), and the
    first keys of each kind."""

    counts: Counter[str] = field(default_factory=Counter)
    examples: dict[str, list[str]] = {}

    def add(self, kind: str, key: bytes) -> None:
        self.counts[kind] += 1
        if self.counts[kind] <= MAX_SHOWN:
            self.examples.setdefault(kind, []).append(printable(key))

    @property
    def writes(self) -> int:
        return self.counts.total() - self.counts[LEASED]

    def plan(self) -> Plan:
        """Begins with the newer data that would be lost."""
        rows: list[Row] = []
        for kind, (action, why) in LOSSES.items():
            more = self.counts[kind] - MAX_SHOWN
            rows += [(True, action, name, why) for name in self.examples.get(kind, ())]
            rows.append((more > 0, action, count_of(more, "more key"), why))
        back, leased = self.counts["back"], self.counts[LEASED]
        return Plan.of(
            *rows,
            (back > 0, "write-back", count_of(back), "deleted after the snapshot"),
            (leased > 0, "skip", count_of(leased, "leased key"), "--leased-keys includes them"),
        )


class Restored(Struct, frozen=True, kw_only=True):
    survey: Survey
    undo: Path
    """The snapshot of the data from before the restore."""
    interrupted: Path | None
    """After an interrupted restore: a snapshot of the data that this run found."""


def count_of(count: int, noun: str = "key") -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def plan(host: Host, request: Request) -> Plan:
    """What `restore` would do. Refused if `restore` would be refused (R1)."""
    node = store.require(host)
    with _opened(host, request) as snapshot:
        if undo := restore_record.unfinished(host, node.mesh, request.file):
            host.console.say(f"a restore was interrupted; the data from before it is in {undo}")
        return _check(host, node, request, snapshot).plan()


def restore(host: Host, request: Request, confirm: Callable[[Survey], bool]) -> Restored:
    """`confirm` is called after the checks and before any change. It returns whether it asked the
    operator, and raises to cancel."""
    node = store.require(host)
    with _opened(host, request) as snapshot:
        earlier = restore_record.unfinished(host, node.mesh, request.file)
        expected = _confirmed(partial(_check, host, node, request, snapshot), confirm)
        host.files.make_dir(host.paths.snapshots)
        protected = snapshots.protected(host)
        snapshots.protect(host, {*protected, request.file.name})
        # Keys that are created after this revision stay, because `current` may lack them.
        live = host.etcd_at(LOCALHOST).count_keys()
        # A snapshot is taken also after an interruption: programs may have written since.
        current = snapshots.path(host, snapshots.take(host))
        undo, done = earlier or current, Survey()
        if expected.writes:
            restore_record.begin(host, node.mesh, request.file, undo)
            host.console.say(f"the data from before the restore is in {undo}")
            changes = _compare(host, snapshot, live, "restoring")
            for batch in restore_writes.batches(_wanted(request, changes, done)):
                restore_writes.write(host, snapshot, batch)
        if earlier or expected.writes:
            restore_record.complete(host, undo, current)
        else:
            snapshots.protect(host, protected)
    survey = done if expected.writes else expected
    return Restored(survey=survey, undo=undo, interrupted=current if earlier else None)


def _confirmed(check: Callable[[], Survey], confirm: Callable[[Survey], bool]) -> Survey:
    """Programs may write while the question is open. So the checks are repeated after the answer,
    and so is the question if more keys would be deleted than the operator confirmed."""
    survey = check()
    while confirm(survey):
        confirmed, survey = survey, check()
        if survey.counts["deleted"] <= confirmed.counts["deleted"]:
            break
    return survey


def _check(host: Host, node: Node, request: Request, snapshot: SnapshotContent) -> Survey:
    restore_checks.refuse_alarms(snapshots.etcd_status(host))
    for old in snapshots.require_room(host, keep=request.file):
        host.console.say(f"the disk is almost full: the restore deletes the old snapshot {old}")
    survey, demand = Survey(), restore_checks.Demand()
    changes = _compare(host, snapshot, host.etcd_at(LOCALHOST).count_keys(), "comparing")
    for batch in restore_writes.batches(_wanted(request, changes, survey)):
        demand.add(batch)
    if survey.writes:
        restore_checks.require(host, node, demand)
    return survey


def _compare(host: Host, snapshot: SnapshotContent, live: KeyCount, what: str) -> Iterator[Change]:
    keys = read_all(host.etcd_at(LOCALHOST), live.revision, or_newer=True)
    progress = Progress(host, what, len(snapshot) + live.count)
    return differences(progress.counted(snapshot), progress.counted(keys))


def _wanted(request: Request, changes: Iterator[Change], survey: Survey) -> Iterator[Change]:
    """The changes to write (R3). `survey` counts them, and those that are skipped."""
    for change in changes:
        if change.leased and not request.leased_keys:
            survey.add(LEASED, change.key)
        else:
            survey.add(change.restored, change.key)
            yield change


@contextmanager
def _opened(host: Host, request: Request) -> Iterator[SnapshotContent]:
    """The snapshot's content. Only one restore runs on a member at a time."""
    file = request.file
    with ExitStack() as stack:
        lock = host.locks.hold(host.paths.restore_lock, what="restoring a snapshot of etcd")
        stack.enter_context(lock)
        host.console.waiting(f"reading {file}")
        with _decrypted(host, request) as plain:  # an open file stays readable without its name
            snapshot = stack.enter_context(host.open_snapshot(plain, file))
        if not snapshot.verified and not request.without_checksum:
            raise Refused(
                "snapshot-unreadable",
                f"{file} has no checksum, so it is not a complete snapshot",
                "if it is the member/snap/db of a stopped etcd, add --without-checksum. Such a file"
                " may lack the last writes",
            )
        yield snapshot


@contextmanager
def _decrypted(host: Host, request: Request) -> Iterator[Path]:
    """The file itself, or a temporary decrypted copy. If this process is killed, the next restore
    or snapshot removes that copy."""
    file, directory = request.file, host.paths.opened_snapshot
    if host.files.exists(directory):  # the lock: a snapshot that is being taken removes it too
        with snapshots.locked(host, "removing a decrypted snapshot", snapshots.SAVE_SECONDS):
            host.files.remove(directory)
    if not _is_encrypted(host, file):
        yield file
        return
    if request.key is None:
        raise Refused(
            "snapshot-unreadable",
            f"{file} is encrypted",
            "add --key FILE, with the private key that belongs to backup.recipient",
        )
    with snapshots.locked(host, "decrypting a snapshot of etcd", snapshots.SAVE_SECONDS):
        try:
            host.files.make_dir(directory)
            needed = host.snapshots.size(file.resolve()) + retention.ETCD_BYTES
            if (free := host.machine.free_bytes(directory)) < needed:
                raise Refused(
                    "snapshot-no-room",
                    f"decrypting {file} needs {needed >> 20} MB of free disk, with what etcd itself"
                    f" may need, and there are {free >> 20} MB",
                    f"free some space (`df -h {host.paths.snapshots}`), then run this again",
                )
            encryption.decrypt(host, file, request.key, directory / "snapshot.db")
            yield directory / "snapshot.db"
        finally:
            host.files.remove(directory)


def _is_encrypted(host: Host, file: Path) -> bool:
    try:
        return os.path.isfile(file) and encryption.is_encrypted(host, file)  # a pipe would block
    except DiskTrouble:
        return False  # Host.open_snapshot says why the file cannot be read
