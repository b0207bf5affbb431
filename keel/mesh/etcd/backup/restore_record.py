"""Records each unfinished restore, and protects the snapshot that undoes it from deletion.

Invariants:
(U1) The snapshot that undoes a restore is recorded on disk before the restore's first write.
(U2) Until a restore completes, every further restore of the same data and scope in this mesh is
     undone by that same snapshot. Any other restore is a new restore, and only mentions the
     interrupted one. Another member may have completed the interrupted restore, and the cluster may
     have been in use since.
(U3) The snapshot that undoes a restore is never deleted before a later restore has completed.
(U4) An interrupted restore keeps its record, its file and the snapshot that undoes it, until a
     restore completes that leaves none of its keys half restored (`Order.settles`). A
     restore that wants the last values is also over once none of its keys is missing.

`begin` protects the snapshot before it writes the record, so a record never names a snapshot that
keel may delete.
"""

import os
import re
import shlex
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from msgspec import Struct, field, structs

from keel.formats import codec
from keel.mesh.etcd.backup import snapshots
from keel.mesh.etcd.backup.restore_protection import Protection
from keel.ports import Host
from keel.results.errors import Refused, StateCorrupt
from keel.values.record_types import StateRecord, replace
from keel.values.types import MeshId

TIME_IN_NAME = re.compile(r"\d{8}T\d{6}Z")


class Scope(StateRecord, frozen=True, kw_only=True):
    """The keys that a restore may change. The default is all keys."""

    prefix: bytes = b""
    only_missing: bool = False
    """Only the keys that the cluster lacks."""
    deleted: bool = False
    """Also the keys that only the snapshot's history has. This implies `only_missing`."""
    before: int = 0
    """The keys as they were before this revision of the snapshot's history."""

    @property
    def uses_history(self) -> bool:
        return self.deleted or self.before > 0


class Request(Struct, frozen=True, kw_only=True):
    file: Path | None = None
    """None stands for the running etcd."""
    key: Path | None = None
    """The private key for an encrypted copy."""
    without_checksum: bool = False
    leased_keys: bool = False
    without_undo: bool = False
    scope: Scope = field(default_factory=Scope)


class Begun(StateRecord, frozen=True, kw_only=True):
    """A restore that may have written some of its keys."""

    mesh: MeshId
    undo: str
    """The name of the snapshot that has the data from before the first write."""
    source: str
    """The name of the file that was being restored."""
    time: datetime
    scope: Scope = field(default_factory=Scope)
    leased_keys: bool = False
    wants_last_values: bool = False
    """The command had --deleted and no file. So newer values are better than those of `source`."""


class UnfinishedRestore(Begun, frozen=True, kw_only=True):
    """The file's content. The newest restore is at the top level."""

    earlier: tuple[Begun, ...] = ()


class Order(Struct, frozen=True, kw_only=True):
    """The restore that is running now, and how it relates to an interrupted restore."""

    mesh: MeshId
    source: str
    scope: Scope
    leased_keys: bool
    wants_last_values: bool
    protection: Protection

    def continues(self, begun: Begun) -> bool:
        """Whether this is the same restore again (U2)."""
        return self.scope == begun.scope and self._has_same_data(begun) and self.settles(begun)

    def _has_same_data(self, begun: Begun) -> bool:
        """Every history that has a revision has the same keys before it."""
        return self.source == begun.source or 0 < self.scope.before == begun.scope.before

    def settles(self, begun: Begun) -> bool:
        """Whether this restore completes, undoes or overwrites all work of the other (U4)."""
        prefix = begun.scope.prefix
        if not prefix.startswith(self.scope.prefix) or self.protection.prefix_of(prefix):
            return False
        if begun.leased_keys and not self.leased_keys:
            return False
        if self.scope.only_missing:
            same_keys = replace(self.scope, prefix=prefix) == begun.scope
            return same_keys and self._has_same_data(begun)
        # A later snapshot has the half restored data itself, and so may a file of unknown age.
        taken = TIME_IN_NAME.search(self.source)
        is_from_before = taken is not None and taken[0] + snapshots.DATA <= begun.undo
        return is_from_before or self._has_same_data(begun)


def unfinished(host: Host, mesh: MeshId) -> tuple[Begun, ...]:
    """Return this mesh's unfinished restores, oldest first. Refuses a damaged record."""
    path = host.paths.unfinished_restore
    try:
        record = host.load(UnfinishedRestore, path)
    except StateCorrupt as error:
        raise Refused(
            "restore-record-damaged",
            f"the record of an interrupted restore is damaged: {path}",
            f"copy the snapshots that {host.paths.restoring} lists to a safe place, because one of"
            " them has the data from before that restore."
            f" Then run `mv {path} {path}.damaged`, and retry the restore",
        ) from error
    if record is None or record.mesh != mesh:
        return ()
    fields = structs.asdict(record)
    return (*fields.pop("earlier"), Begun(**fields))


def announce(host: Host, order: Order) -> Path | None:
    """Mention the interrupted restores. If `order` continues one of them, return the snapshot that
    undoes it (U2)."""
    continued = None
    for begun in unfinished(host, order.mesh):
        undo = host.paths.snapshots / begun.undo
        if not host.files.exists(undo):
            host.console.say(
                f"An earlier restore was interrupted. The snapshot {undo} had the data from before"
                " that restore, but is missing."
            )
        elif order.continues(begun):
            continued = continued or undo
        else:
            may_finish = order.settles(begun) or (order.scope.deleted and begun.wants_last_values)
            stays = "" if may_finish else " This command does not finish that restore."
            host.console.say(
                f"{_started(begun)} and was interrupted. The snapshot {undo} has the data from"
                f" before that restore.{stays}"
            )
    return continued


def describe_unfinished(host: Host, mesh: MeshId) -> str | None:
    """Describe the restores that are running on this node, or that were interrupted."""
    try:
        restores = unfinished(host, mesh)
    except Refused:
        return "The record of that restore is damaged"
    texts = (
        f"{_started(begun)}. The snapshot {host.paths.snapshots / begun.undo} has the data from"
        " before that restore"
        for begun in restores
    )
    return ". ".join(texts) or None


def how_to_settle(host: Host, mesh: MeshId) -> str:
    """Return the hint for the newest unfinished restore, because restores are undone in reverse."""
    keep = f"to keep the data as it is, run `rm {host.paths.unfinished_restore}`"
    try:
        restores = unfinished(host, mesh)
    except Refused as refusal:
        return refusal.remedy()
    if not restores:  # The restore has just completed.
        return "run `keel mesh status` again"
    begun = restores[-1]
    undo, repeat = host.paths.snapshots / begun.undo, how_to_finish(host, begun)
    sentences = [f"if the restore is still running, wait. To finish the restore, run {repeat}"]
    if host.files.exists(undo):
        command = undo_command(undo, begun.scope, leased_keys=begun.leased_keys)
        sentences.append(f"If it was a mistake, run `{command}`, which also reverts later writes")
    return ". ".join((*sentences, f"If another member has completed the restore, or {keep}"))


def how_to_finish(host: Host, begun: Begun) -> str:
    source = host.paths.snapshots / begun.source
    if not host.files.exists(source):
        options = _options(begun.scope, leased_keys=begun.leased_keys)
        return f"`keel mesh etcd restore FILE{options}`, where FILE is the path of {begun.source}"
    file = None if begun.wants_last_values else source
    return f"`{command_for(file, begun.scope, leased_keys=begun.leased_keys)}`"


def refuse_leaving(host: Host, mesh: MeshId) -> None:
    """No other member has the record, so the warning would leave with this node (U4)."""
    if restores := describe_unfinished(host, mesh):
        raise Refused(
            "leave-restore-unfinished",
            f"cannot leave: a restore on this node has not finished. {restores}",
            f"{how_to_settle(host, mesh)}. Then run this command again",
        )


def _started(begun: Begun) -> str:
    words = begun.source + _options(begun.scope, leased_keys=begun.leased_keys)
    return f"The restore of {words} started at {codec.format_time(begun.time)}"


def undo_command(undo: Path, scope: Scope, *, leased_keys: bool) -> str:
    """The command never has --only-missing, because it must delete the recreated keys."""
    return command_for(undo, Scope(prefix=scope.prefix), leased_keys=leased_keys)


def command_for(file: Path | None, scope: Scope, *, leased_keys: bool = False) -> str:
    source = f" {shell_word(bytes(file))}" if file else ""
    return f"keel mesh etcd restore{source}{_options(scope, leased_keys=leased_keys)}"


def _options(scope: Scope, *, leased_keys: bool) -> str:
    options = f" --prefix={shell_word(scope.prefix)}" if scope.prefix else ""
    options += f" --before {scope.before}" if scope.before else ""
    if scope.only_missing:
        options += " --deleted" if scope.deleted else " --only-missing"
    return options + (" --leased-keys" if leased_keys else "")


def shell_word(raw: bytes) -> str:
    """Quote any bytes for a shell, in printable characters."""
    text = os.fsdecode(raw)
    if text.isprintable() and "`" not in text:  # Backquotes enclose the commands of a hint.
        return shlex.quote(text)
    return "$'" + "".join(f"\\x{byte:02x}" for byte in raw) + "'"


def begin(host: Host, order: Order, undo: Path) -> None:
    """Record the restore. Call this before the first write (U1)."""
    snapshots.protect(host, {*snapshots.protected(host), undo.name})
    restores = unfinished(host, order.mesh)
    begun = Begun(
        mesh=order.mesh,
        undo=undo.name,
        source=order.source,
        time=host.clock.now().replace(microsecond=0),
        scope=order.scope,
        leased_keys=order.leased_keys,
        wants_last_values=order.wants_last_values,
    )
    _save(host, [*(one for one in restores if not order.continues(one)), begun])


def complete(host: Host, order: Order, *kept: Path) -> None:
    """After the last write, remove the records that the restore has settled (U4).

    Only the `kept` snapshots and those of the recorded restores stay protected (U3).
    """
    restores = unfinished(host, order.mesh)
    remaining = [one for one in restores if not order.settles(one)]
    needed = {one.undo for one in restores} | {one.source for one in remaining}
    snapshots.protect(host, needed | {snapshot.name for snapshot in kept})
    _save(host, remaining)


def forget(host: Host, mesh: MeshId, finished: Begun) -> None:
    """Remove one record. Its snapshots stay protected until the next restore completes (U3)."""
    _save(host, [one for one in unfinished(host, mesh) if one != finished])


def _save(host: Host, restores: Sequence[Begun]) -> None:
    if not restores:
        host.files.remove(host.paths.unfinished_restore)
        return
    *earlier, newest = restores
    record = UnfinishedRestore(**structs.asdict(newest), earlier=tuple(earlier))
    host.save(host.paths.unfinished_restore, record)
