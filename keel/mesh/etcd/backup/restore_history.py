"""Says what etcd's history offers to a restore, and where to turn if the history is too short."""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import groupby, islice
from pathlib import Path

from keel.formats import codec
from keel.mesh.etcd.backup import snapshot_search
from keel.mesh.etcd.backup.compare import count_of, one_line, printable
from keel.mesh.etcd.backup.restore_record import Request, Scope, command_for
from keel.mesh.etcd.backup.snapshot_search import Found, Result, Search
from keel.mesh.membership.members import join_names
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.snapshots import SnapshotContent
from keel.results.errors import Refused
from keel.results.remedy import Place, Remedy, run
from keel.values.record_types import replace

WRITES_SHOWN = 20
REPEATS_SHOWN = 3  # A program's heartbeat would otherwise fill the list.


def is_enough(scope: Scope, keys: SnapshotContent) -> bool:
    """Whether the scope selects a part of the history, and the snapshot has that part."""
    return scope.deleted or keys.compacted < scope.before <= keys.revision + 1


def require_choice(host: Host, scope: Scope, keys: SnapshotContent) -> None:
    """Without a file, the operator must say what to undo. Show the writes to choose from."""
    if scope.uses_history:
        return
    if writes := list(islice(_writes(keys, scope.prefix), WRITES_SHOWN)):
        title = f"The last writes{_within(scope)}, and at most {REPEATS_SHOWN} of the same keys:"
        host.console.say("\n".join((title, *reversed(writes))))
    deleted = Scope(prefix=scope.prefix, only_missing=True, deleted=True)
    raise Refused(
        "restore-nothing-chosen",
        "the command names no snapshot, and no write to undo",
        f"to recreate the keys that were deleted recently, run `{command_for(None, deleted)}`."
        " To undo a write and all later ones instead, run"
        f" `{command_for(None, scope)} --before REVISION`",
    )


def _writes(keys: SnapshotContent, prefix: bytes) -> Iterator[str]:
    """Yield one line for each revision, the newest first."""
    seen: Counter[str] = Counter()
    for revision, group in groupby(keys.writes(prefix), key=lambda write: write.revision):
        counts: Counter[bool] = Counter()
        first = {}
        for write in group:
            counts[write.is_deletion] += 1
            first[write.is_deletion] = write.key
        text = ", ".join(
            f"{'deleted' if is_deletion else 'wrote'} {one_line(printable(first[is_deletion]))}"
            + (f" and {count_of(count - 1, 'more key')}" if count > 1 else "")
            for is_deletion, count in counts.items()
        )
        age = "" if revision > keys.compacted else " (before the history)"
        seen[text] += 1
        if seen[text] <= REPEATS_SHOWN:
            yield f"  revision {revision}{age}: {text}"


def _within(scope: Scope) -> str:
    return f" with the prefix {one_line(printable(scope.prefix))}" if scope.prefix else ""


def require_revision(host: Host, node: Node, request: Request, keys: SnapshotContent) -> None:
    """Raise Refused unless the history has the keys as they were before the chosen revision."""
    scope = request.scope
    if not scope.before or is_enough(scope, keys):
        return
    if request.file or scope.before > keys.revision:
        # A file may be from another cluster, whose revisions mean nothing here.
        history = f"the history in {request.file}" if request.file else "etcd's history"
        raise Refused(
            "restore-no-such-revision",
            f"{history} lacks revision {scope.before}. It begins after revision {keys.compacted},"
            f" and ends at {keys.revision}",
            run(command_for(None, Scope(prefix=scope.prefix)), "to list the cluster's last writes"),
        )
    search = Search(prefix=scope.prefix, before=scope.before, leased_keys=request.leased_keys)
    result = snapshot_search.everywhere(host, node, search)
    text = f"etcd's history reaches back only to revision {keys.compacted + 1}"
    raise _use_snapshot(node, text, request, result)


def require_no_older_deletion(host: Host, node: Node, request: Request) -> None:
    """etcd's history has nothing to recreate. Raise Refused if a snapshot may have something."""
    search = Search(prefix=request.scope.prefix, leased_keys=request.leased_keys)
    result = snapshot_search.everywhere(host, node, search)
    if result.best or result.unsearched:
        text = f"etcd's recent history has no deleted key{_within(request.scope)} to recreate"
        raise _use_snapshot(node, text, request, result)


def _use_snapshot(node: Node, text: str, request: Request, result: Result) -> Refused:
    """The hint is a dry run, because a snapshot may revert more than the operator has asked for."""
    scope, steps = request.scope, []
    command = partial(command_for, leased_keys=request.leased_keys)
    if result.unsearched:  # Their snapshots may have newer values, so they come first.
        names = join_names(result.unsearched)
        text += f". keel could not search all snapshots of {names}"
        steps.append(Remedy.of("start any member that is off, and run this command again"))
        why = "if this error remains"
        steps += (run("keel mesh etcd backup list", why, on=name) for name in result.unsearched)
    if result.best:
        name, file, found = result.best
        text += f". {name} has {_described(found, scope)}"
        usable = replace(scope, before=0) if found.revision + 1 < scope.before else scope
        place = Place.HERE if name == node.name else name
        steps.append(run(f"{command(file, usable)} --dry-run", "to see the changes", on=place))
        steps.append(Remedy.of("if they are right, repeat that command without --dry-run"))
    elif not result.unsearched:
        text += ", and no member has a snapshot with such keys"
        older = command(Path("COPY"), replace(scope, before=0))
        why = "with an older copy and the recovery key"
        steps.append(run(f"{older} --key FILE --dry-run", why))
    return Refused("restore-history-gone", text, Remedy.of(*steps))


def _described(found: Found, scope: Scope) -> str:
    snapshot = f"a snapshot of {codec.format_time(found.taken)}"
    if scope.deleted:
        return f"{snapshot} with {count_of(found.missing, 'such key')}, as they were then"
    if found.revision + 1 < scope.before:
        return f"{snapshot}, which lacks the writes after revision {found.revision}"
    return f"{snapshot} with that part of the history"
