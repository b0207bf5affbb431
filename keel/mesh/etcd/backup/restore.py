"""Restores the cluster's keys from a snapshot: `keel mesh etcd restore`.

keel writes the differences into the running cluster. So no member stops, watchers receive ordinary
events, no revision is used twice, and the snapshot may come from another cluster.

Invariants:
* (R1) A restore compares all keys and runs all checks before its first write. A dry run runs the
  same comparison and the same checks.
* Before the first write, the cluster's data is saved in a snapshot that undoes the restore. That
  snapshot is protected from deletion and recorded on disk, and its name is printed. If keel cannot
  read that snapshot, the restore writes only with --without-undo.
* (R2) A key that has a lease, in the snapshot or in the cluster, is changed only with
  --leased-keys.
* Running the command again completes an interrupted restore. The source file is protected from
  pruning until a restore completes.
* (R3) The restore does not delete a key that was created after its own snapshot, because no
  snapshot has that key. The exception is a restore that runs until etcd compacts the compared
  revision: the remaining keys are then compared at the newest revision.
* (R4) Only one restore runs on a member at a time.
* (R5) With --prefix, no other key changes. With --only-missing, no existing key changes: etcd
  checks that in the transaction, because a program may create the key after the comparison.
* (R6) Keys with a protected prefix do not change (keel.mesh.etcd.backup.restore_protection).

The order of the steps keeps these invariants: check, confirm, protect the source file, read the
cluster's revision, take the snapshot, record it, write, and remove the record.
"""

import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from msgspec import Struct, field

from keel.mesh.etcd.backup import (
    encryption,
    restore_checks,
    restore_record,
    retention,
    snapshots,
)
from keel.mesh.etcd.backup.compare import Change, Progress, differences, one_line, printable
from keel.mesh.etcd.backup.key_reader import prefix_range, read_all
from keel.mesh.etcd.backup.restore_batches import Batch, batches
from keel.mesh.etcd.backup.restore_protection import (
    DECLARATIONS,
    Declared,
    Protection,
    declared,
)
from keel.mesh.etcd.backup.restore_record import Begun, Order, Scope
from keel.mesh.etcd.backup.restore_writes import Writer
from keel.mesh.etcd.backup.retries import RETRY_SECONDS, retried
from keel.mesh.etcdstate.remedies import PATRONI_STEPS
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.etcd import KeyValue
from keel.ports.snapshots import SnapshotContent
from keel.results.errors import DiskTrouble, Refused
from keel.results.outcome import Plan, Row
from keel.values.types import LOCALHOST

MAX_SHOWN = 20
LEASED = "leased"
LOSSES = {
    "deleted": ("delete", "delete {keys} (created after the snapshot)"),
    "changed": ("set-back", "revert {keys} (changed after the snapshot)"),
}
"""The kinds of change that lose newer data, each with the action and the text of its plan step."""
RECREATED = {"back": ("write-back", "recreate {keys} (deleted after the snapshot)")}
OLD_STATE = f"Their program may act on the old values. {PATRONI_STEPS}"


class Request(Struct, frozen=True, kw_only=True):
    file: Path
    key: Path | None = None
    """The private key for an encrypted copy."""
    without_checksum: bool = False
    leased_keys: bool = False
    without_undo: bool = False
    scope: Scope = field(default_factory=Scope)


class Survey(Struct):
    """The number of changes of each kind, and the first keys of each kind. A kind is a value of
    Change.restored, or LEASED for a key that is skipped."""

    is_partial: bool = False
    """The restore is limited by --prefix or --only-missing."""
    counts: Counter[str] = field(default_factory=Counter)
    examples: dict[str, list[str]] = {}
    protected: Counter[bytes] = field(default_factory=Counter)
    """For each protected prefix, the number of keys that differ. `counts` omits these keys."""
    overrides: bool = False
    """--prefix selects protected keys."""
    size_bytes: int = 0
    """The size of all transactions. Only the checks count it."""

    def add(self, kind: str, key: bytes) -> None:
        self.counts[kind] += 1
        if self.counts[kind] <= MAX_SHOWN:
            self.examples.setdefault(kind, []).append(printable(key))

    @property
    def writes(self) -> int:
        return self.counts.total() - self.counts[LEASED]

    @property
    def changes_protected(self) -> bool:
        return self.overrides and self.writes > 0

    def kept(self) -> Iterator[tuple[str, str]]:
        """Yield the protected prefixes whose keys differ, each with a phrase for those keys."""
        ordered = sorted(self.protected.items())
        for prefix, count in ordered[:MAX_SHOWN]:
            name = printable(prefix)
            yield name, f"{count_of(count)} with the protected prefix {one_line(name)}"
        if more := sum(count for _, count in ordered[MAX_SHOWN:]):
            yield "other prefixes", f"{count_of(more)} with other protected prefixes"

    def plan(self) -> Plan:
        """The plan lists the changes that lose newer data first. The plan of a partial restore also
        names the keys to recreate, because the operator is looking for certain keys."""
        override = f"restore protected keys, because --prefix selects them. {OLD_STATE}"
        rows: list[Row] = [(self.changes_protected, "override", "protected keys", override)]
        named = LOSSES | RECREATED if self.is_partial else LOSSES
        for kind, (action, text) in named.items():
            for name in self.examples.get(kind, ()):
                rows.append((True, action, name, text.format(keys=f"the key {one_line(name)}")))
            more = self.counts[kind] - MAX_SHOWN
            more_keys = count_of(more, "more key")
            rows.append((more > 0, action, more_keys, text.format(keys=more_keys)))
        if not self.is_partial and (back := self.counts["back"]):
            action, text = RECREATED["back"]
            rows.append((True, action, count_of(back), text.format(keys=count_of(back))))
        if leased := self.counts[LEASED]:
            text = f"skip {count_of(leased)} with a lease (see --leased-keys)"
            rows.append((True, "skip", count_of(leased, "leased key"), text))
        rows += ((True, "keep", prefix, f"leave {keys} unchanged") for prefix, keys in self.kept())
        return Plan.of(*rows)


class Restored(Struct, frozen=True, kw_only=True):
    survey: Survey
    undo: Path | None
    """The snapshot of the data from before the restore. A partial restore that has nothing to do
    takes none, so that attempts to find the right prefix do not displace older snapshots."""
    interrupted: Path | None
    """The snapshot of the partly restored data, if this run continued an interrupted restore."""
    can_undo: bool
    """False if keel cannot read `undo`."""
    unfinished: tuple[Begun, ...]
    """The interrupted restores that this restore has not settled."""


def count_of(count: int, noun: str = "key") -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def plan(host: Host, request: Request) -> Plan:
    """Return the steps that `restore` would take. Raises Refused if `restore` would (R1)."""
    node = store.require(host)
    with _opened(host, request) as (snapshot, declarations):
        order = _order(host, node, request, declarations)
        if undo := restore_record.announce(host, order):
            host.console.say(
                f"An earlier restore of this file was interrupted. The snapshot {undo} has the"
                " data from before that restore."
            )
        return _check(host, node, request, snapshot, declarations).plan()


def restore(host: Host, request: Request, confirm: Callable[[Survey], bool]) -> Restored:
    """Restore the snapshot.

    `confirm` is called after the checks and before any change. It returns whether it asked the
    operator, and raises an error to cancel the restore.
    """
    node = store.require(host)
    with _opened(host, request) as (snapshot, declarations):
        earlier = restore_record.announce(host, _order(host, node, request, declarations))
        # etcd has just responded, so from here on the restore waits for it.
        check = partial(_check, host, node, request, snapshot, declarations)
        expected = _confirmed(partial(retried, host.clock, check), confirm)
        # A program may have declared a prefix while the operator read the question.
        order = retried(host.clock, partial(_order, host, node, request, declarations))
        begun = restore_record.unfinished(host, node.mesh)
        unfinished = tuple(one for one in begun if not order.settles(one))
        has_work = expected.writes > 0 or unfinished != begun
        if expected.is_partial and not has_work:
            return Restored(
                survey=expected, undo=None, interrupted=None, can_undo=False, unfinished=unfinished
            )
        host.begin()
        host.files.make_dir(host.paths.snapshots)
        protected = snapshots.protected(host)
        snapshots.protect(host, {*protected, request.file.name})
        # Keys that are created after this revision stay, because `current` may lack them (R3).
        revision = retried(host.clock, host.etcd_at(LOCALHOST).count_keys).revision
        # An interrupted restore needs a new snapshot too, because programs may have written since.
        current = snapshots.path(host, snapshots.take(host))
        undo = earlier or current
        done = Survey(overrides=expected.overrides)
        if expected.writes:
            if not request.without_undo and (problem := _problem(host, current, undo)):
                snapshots.protect(host, protected)
                raise _no_undo(problem)
            restore_record.begin(host, order, undo)
            host.console.say(f"The snapshot {undo} has the data from before the restore.")
            live = _live(host, request.scope, revision, retry_seconds=RETRY_SECONDS)
            changes = _compare(request.scope, snapshot, live)
            writer = Writer(host, snapshot, total_bytes=expected.size_bytes)
            writer.write(_batches(order, changes, done))
        if has_work:
            restore_record.complete(host, order, undo, current)
        else:
            snapshots.protect(host, protected)
    survey = done if expected.writes else expected
    return Restored(
        survey=survey,
        undo=undo,
        interrupted=current if earlier else None,
        can_undo=not _problem(host, undo),
        unfinished=unfinished,
    )


def _order(host: Host, node: Node, request: Request, in_snapshot: Declared) -> Order:
    """Combine the request with the declarations. The cluster's replace the snapshot's."""
    # This comes first, because it explains why etcd would reject the read.
    restore_checks.refuse_alarms(snapshots.etcd_status(host))
    etcd = host.etcd_at(LOCALHOST)
    revision = etcd.count_keys().revision
    in_cluster = read_all(etcd, host.clock, revision, prefix=DECLARATIONS, or_newer=True)
    return Order(
        mesh=node.mesh,
        source=request.file.name,
        scope=request.scope,
        leased_keys=request.leased_keys,
        protection=Protection(in_snapshot | declared(in_cluster), request.scope.prefix),
    )


def _problem(host: Host, *files: Path) -> str:
    """Why keel cannot read one of these snapshots of its own, or "" if it can read all of them."""
    times = (one.taken for one in snapshots.on_disk(host))
    problems = (snapshots.problem_of(host, t) for t in times if snapshots.path(host, t) in files)
    return next(filter(None, problems), "")


def _no_undo(problem: str) -> Refused:
    return Refused(
        "restore-no-undo",
        f"keel cannot read the snapshot that would undo the restore: {problem}. No key was changed",
        "if you do not need to undo the restore, run the same command again with --without-undo."
        " See snapshot-unreadable in docs/trouble.md",
    )


def _confirmed(check: Callable[[], Survey], confirm: Callable[[Survey], bool]) -> Survey:
    """Run the checks, and ask the operator.

    Programs may write while the operator reads the question. So the checks are repeated after the
    answer. The question is repeated if more keys would be deleted than the operator confirmed.
    """
    survey = check()
    while confirm(survey):
        confirmed, survey = survey, check()
        if survey.counts["deleted"] <= confirmed.counts["deleted"]:
            break
    return survey


def _check(
    host: Host, node: Node, request: Request, snapshot: SnapshotContent, declarations: Declared
) -> Survey:
    order = _order(host, node, request, declarations)
    for old in snapshots.require_room(host, keep=request.file):
        host.console.say(f"The disk is almost full, so the restore deletes the old snapshot {old}.")
    survey = Survey(
        is_partial=request.scope != Scope(), overrides=bool(order.protection.overridden)
    )
    demand = restore_checks.Demand()
    etcd, scope = host.etcd_at(LOCALHOST), request.scope
    live = _live(host, scope, etcd.count_keys().revision)
    count = etcd.read_range(*prefix_range(scope.prefix), limit=0, revision=0).count
    progress = Progress(host, "Comparing the snapshot with the cluster", len(snapshot) + count)
    changes = _compare(scope, progress.counted(snapshot), progress.counted(live))
    for batch in _batches(order, changes, survey):
        demand.add(batch)
        survey.size_bytes += batch.size
    if survey.writes:
        restore_checks.require(host, node, demand)
    return survey


def _live(
    host: Host, scope: Scope, revision: int, *, retry_seconds: float = 0.0
) -> Iterator[KeyValue]:
    etcd = host.etcd_at(LOCALHOST)
    return read_all(
        etcd, host.clock, revision, prefix=scope.prefix, or_newer=True, retry_seconds=retry_seconds
    )


def _compare(scope: Scope, then: Iterable[KeyValue], now: Iterable[KeyValue]) -> Iterator[Change]:
    """Yield the differences within the scope (R5)."""
    changes = differences(then, now)
    return (change for change in changes if change.now is None or not scope.only_missing)


def _batches(order: Order, changes: Iterator[Change], survey: Survey) -> Iterator[Batch]:
    wanted = _wanted(order, changes, survey)
    return batches(wanted, only_missing=order.scope.only_missing)


def _wanted(order: Order, changes: Iterator[Change], survey: Survey) -> Iterator[Change]:
    """Yield the changes to write (R2, R6). `survey` also counts the skipped changes."""
    for change in changes:
        if prefix := order.protection.against(change):
            survey.protected[prefix] += 1
        elif change.leased and not order.leased_keys:
            survey.add(LEASED, change.key)
        else:
            survey.add(change.restored, change.key)
            yield change


@contextmanager
def _opened(host: Host, request: Request) -> Iterator[tuple[SnapshotContent, Declared]]:
    """Take the restore lock (R4), and open the snapshot. Yields the keys with the request's prefix,
    and the snapshot's declarations of protected prefixes."""
    file = request.file
    with ExitStack() as stack:
        lock = host.locks.hold(host.paths.restore_lock, what="restoring a snapshot")
        stack.enter_context(lock)
        host.console.waiting("Reading the snapshot")
        with _decrypted(host, request) as plain:  # an open file stays readable after its removal
            snapshot = stack.enter_context(host.open_snapshot(plain, file))
        if not snapshot.verified and not request.without_checksum:
            raise Refused(
                "snapshot-unreadable",
                f"{file} has no checksum, so keel cannot verify that the file is complete",
                "if the file is the member/snap/db of a stopped etcd, add --without-checksum."
                " Such a file may lack the last writes",
            )
        declarations = declared(snapshot.with_prefix(DECLARATIONS))
        if prefix := request.scope.prefix:
            snapshot.keep_only(prefix)
            if not len(snapshot):
                name = one_line(printable(prefix))
                host.console.say(f"The snapshot has no key that begins with '{name}'.")
        yield snapshot, declarations


@contextmanager
def _decrypted(host: Host, request: Request) -> Iterator[Path]:
    """Yield the file itself, or a temporary decrypted copy if the file is encrypted. If this
    process is killed, the next restore or snapshot removes that copy."""
    file = request.file
    directory = host.paths.opened_snapshot
    if host.files.exists(directory):
        # Taking a snapshot also removes this directory, so the removal needs the lock.
        with snapshots.locked(host, snapshots.SAVE_SECONDS):
            host.files.remove(directory)
    if not _is_encrypted(host, file):
        yield file
        return
    if request.key is None:
        raise Refused(
            "snapshot-unreadable",
            f"{file} is encrypted",
            f"add --key FILE with {encryption.which_key(host, file)}",
        )
    with snapshots.locked(host, snapshots.SAVE_SECONDS):
        try:
            host.files.make_dir(directory)
            needed = host.snapshots.size(file.resolve()) + retention.ETCD_BYTES
            if (free := host.machine.free_bytes(directory)) < needed:
                raise Refused(
                    "snapshot-no-room",
                    f"decrypting {file} needs {needed >> 20} MB of disk space, including a reserve"
                    f" for etcd. Only {free >> 20} MB are free",
                    f"free some space (see `df -h {host.paths.snapshots}`), then retry",
                )
            encryption.decrypt(host, file, request.key, directory / "snapshot.db")
            yield directory / "snapshot.db"
        finally:
            host.files.remove(directory)


def _is_encrypted(host: Host, file: Path) -> bool:
    try:
        return os.path.isfile(file) and encryption.is_encrypted(host, file)  # a pipe would block
    except DiskTrouble:
        return False  # Host.open_snapshot reports why the file cannot be read
