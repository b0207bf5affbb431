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

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from msgspec import Struct, field

from keel.mesh.etcd.backup import (
    restore_checks,
    restore_history,
    restore_record,
    restore_source,
    snapshots,
)
from keel.mesh.etcd.backup.compare import (
    Change,
    Progress,
    count_of,
    differences,
    one_line,
    printable,
)
from keel.mesh.etcd.backup.key_reader import prefix_range, read_all
from keel.mesh.etcd.backup.restore_batches import Batch, batches
from keel.mesh.etcd.backup.restore_protection import DECLARATIONS, Protection, declared
from keel.mesh.etcd.backup.restore_record import Begun, Order, Request, Scope
from keel.mesh.etcd.backup.restore_source import Source
from keel.mesh.etcd.backup.restore_writes import Writer
from keel.mesh.etcd.backup.retries import RETRY_SECONDS, retried
from keel.mesh.etcd.backup.snapshot_search import Search, is_useless
from keel.mesh.etcdstate.remedies import PATRONI_STEPS
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.etcd import KeyValue
from keel.results.errors import Refused
from keel.results.outcome import Plan, Row
from keel.values.types import LOCALHOST

MAX_SHOWN = 20
LEASED = "leased"
LOSSES = {
    "deleted": ("delete", "delete {keys} (created {since})"),
    "changed": ("set-back", "revert {keys} (changed {since})"),
}
"""The kinds of change that lose newer data, each with the action and the text of its plan step."""
RECREATED = {"back": ("write-back", "recreate {keys} (deleted {since})")}
OLD_STATE = f"Their program may act on the old values. {PATRONI_STEPS}"


class Survey(Struct):
    """The number of changes of each kind, and the first keys of each kind. A kind is a value of
    Change.restored, or LEASED for a key that is skipped."""

    scope: Scope = field(default_factory=Scope)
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
    def is_partial(self) -> bool:
        return self.scope != Scope()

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
        for kind, (action, template) in named.items():
            text = partial(template.format, since=self._since())
            for name in self.examples.get(kind, ()):
                rows.append((True, action, name, text(keys=f"the key {one_line(name)}")))
            more = self.counts[kind] - MAX_SHOWN
            more_keys = count_of(more, "more key")
            rows.append((more > 0, action, more_keys, text(keys=more_keys)))
        if not self.is_partial and (back := self.counts["back"]):
            action, template = RECREATED["back"]
            keys = count_of(back)
            rows.append((True, action, keys, template.format(keys=keys, since=self._since())))
        if leased := self.counts[LEASED]:
            skip = f"skip {count_of(leased)} with a lease (see --leased-keys)"
            rows.append((True, "skip", count_of(leased, "leased key"), skip))
        rows += ((True, "keep", prefix, f"leave {keys} unchanged") for prefix, keys in self.kept())
        return Plan.of(*rows)

    def _since(self) -> str:
        if self.scope.before:
            return f"in revision {self.scope.before} or later"
        return "earlier" if self.scope.deleted else "after the snapshot"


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


def plan(host: Host, request: Request) -> Plan:
    """Return the steps that `restore` would take. Raises Refused if `restore` would (R1)."""
    node = store.require(host)
    with _opened(host, node, request, saves=False) as source:
        order = _order(host, node, request, source)
        if undo := restore_record.announce(host, order):
            host.console.say(
                f"An earlier restore of this data was interrupted. The snapshot {undo} has the"
                " data from before that restore."
            )
        return _check(host, node, request, source).plan()


def restore(host: Host, request: Request, confirm: Callable[[Survey], bool]) -> Restored:
    """Restore the snapshot.

    `confirm` is called after the checks and before any change. It returns whether it asked the
    operator, and raises an error to cancel the restore.
    """
    node = store.require(host)
    with _opened(host, node, request, saves=True) as source:
        earlier = restore_record.announce(host, _order(host, node, request, source))
        # etcd has just responded, so from here on the restore waits for it.
        check = partial(_check, host, node, request, source)
        expected = _confirmed(partial(retried, host.clock, check), confirm)
        # A program may have declared a prefix while the operator read the question.
        order = retried(host.clock, partial(_order, host, node, request, source))
        begun = restore_record.unfinished(host, node.mesh)
        has_work = expected.writes > 0 or any(map(order.settles, begun))
        if expected.is_partial and not has_work:
            unfinished = _left_unfinished(host, node)
            return Restored(
                survey=expected, undo=None, interrupted=None, can_undo=False, unfinished=unfinished
            )
        host.begin()
        host.files.make_dir(host.paths.snapshots)
        protected = snapshots.protected(host)
        snapshots.protect(host, {*protected, source.file.name})
        # Keys that are created after this revision stay, because `current` may lack them (R3).
        revision = retried(host.clock, host.etcd_at(LOCALHOST).count_keys).revision
        # An interrupted restore needs a new snapshot too, because programs may have written since.
        current = snapshots.path(host, snapshots.take(host))
        undo = earlier or current
        done = Survey(scope=request.scope, overrides=expected.overrides)
        if expected.writes:
            if not request.without_undo and (problem := _problem(host, current, undo)):
                snapshots.protect(host, protected)
                raise _no_undo(problem)
            restore_record.begin(host, order, undo)
            host.console.say(f"The snapshot {undo} has the data from before the restore.")
            live = _live(host, request.scope, revision, retry_seconds=RETRY_SECONDS)
            changes = _compare(request.scope, source.keys, live)
            writer = Writer(host, source.keys, total_bytes=expected.size_bytes)
            writer.write(_batches(order, changes, done))
        if has_work:
            restore_record.complete(host, order, undo, current)
        else:
            snapshots.protect(host, protected)
        unfinished = _left_unfinished(host, node)
    survey = done if expected.writes else expected
    return Restored(
        survey=survey,
        undo=undo,
        interrupted=current if earlier else None,
        can_undo=not _problem(host, undo),
        unfinished=unfinished,
    )


def _left_unfinished(host: Host, node: Node) -> tuple[Begun, ...]:
    """Forget each interrupted restore of deleted keys whose keys are all back. Return the rest."""
    for begun in restore_record.unfinished(host, node.mesh):
        search = Search(prefix=begun.scope.prefix, leased_keys=begun.leased_keys)
        if begun.wants_last_values and is_useless(host, begun.source, search):
            restore_record.forget(host, node.mesh, begun)
    return restore_record.unfinished(host, node.mesh)


def _order(host: Host, node: Node, request: Request, source: Source) -> Order:
    """Combine the request with the declarations. The cluster's replace the snapshot's."""
    # This comes first, because it explains why etcd would reject the read.
    restore_checks.refuse_alarms(snapshots.etcd_status(host))
    etcd = host.etcd_at(LOCALHOST)
    revision = etcd.count_keys().revision
    in_cluster = read_all(etcd, host.clock, revision, prefix=DECLARATIONS, or_newer=True)
    return Order(
        mesh=node.mesh,
        source=source.file.name,
        scope=request.scope,
        leased_keys=request.leased_keys,
        wants_last_values=request.scope.deleted and request.file is None,
        protection=Protection(source.declarations | declared(in_cluster), request.scope.prefix),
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


def _check(host: Host, node: Node, request: Request, source: Source) -> Survey:
    order, snapshot = _order(host, node, request, source), source.keys
    for old in snapshots.require_room(host, keep=source.file):
        host.console.say(f"The disk is almost full, so the restore deletes the old snapshot {old}.")
    survey = Survey(scope=request.scope, overrides=bool(order.protection.overridden))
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
    elif scope.deleted and request.file is None:
        restore_history.require_no_older_deletion(host, node, request)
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
def _opened(host: Host, node: Node, request: Request, *, saves: bool) -> Iterator[Source]:
    """Take the restore lock (R4), and open the snapshot."""
    with (
        host.locks.hold(host.paths.restore_lock, what="restoring a snapshot"),
        restore_source.opened(host, node, request, saves=saves) as source,
    ):
        yield source
