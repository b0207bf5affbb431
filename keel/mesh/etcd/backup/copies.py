"""Copies the newest snapshot off this machine, to the spec's backup.copies.

(C1) With backup.recipient only encrypted files leave. keel never keeps the private key.
(C2) Every failure is recorded for its destination, so it becomes a warning and is retried.
(C3) Behind a command only the daily snapshot reuses a name. Any other may follow a mistake.
(C4) Copies have a lock of their own, so that no new snapshot waits for one.
"""

import hashlib
import shlex
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct

from keel import codec
from keel.errors import DeadlinePassed, KeelError, ProcFailed, Refused
from keel.mesh.etcd.backup import copy_names, encryption, retention, snapshots
from keel.mesh.etcd.backup.copy_names import DirectoryRequest, DirectoryResult, Series
from keel.mesh.etcd.ids import id_text
from keel.mesh.node import launcher, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.record_types import StateRecord, replace
from keel.spec.model import Backup, CommandTarget, DirectoryCopy, SnapshotCopy
from keel.spec.recipient import format_for

COPY_SECONDS = 3600.0
MAX_RESULT_BYTES = 1 << 20
JOURNAL_TAG = "keel-copy"
VARIABLE = "KEEL_SNAPSHOT"
REMINDER = timedelta(days=7)
"""How long keel mentions the unencrypted copies behind a command, which it cannot see."""
REMEDY = (
    "fix the cause, then run `keel mesh etcd backup copy`;"
    f" `journalctl -t {JOURNAL_TAG}` shows the output of a command in backup.copies"
)


class Copied(StateRecord, frozen=True, kw_only=True):
    """The last try at one destination; `problem` is empty if it succeeded."""

    place: str
    taken: datetime
    tried: datetime
    problem: str = ""
    recipient: str | None = None
    """Empty for an unencrypted copy; None if an earlier release made it, under another name."""
    unencrypted: tuple[str, ...] = ()
    """Patterns for the unencrypted copies in a directory, although there is a recipient."""
    last_unencrypted: datetime | None = None
    """When a command last got an unencrypted copy."""


class Copies(StateRecord, frozen=True, kw_only=True):
    places: tuple[Copied, ...] = ()


class Daily(StateRecord, frozen=True, kw_only=True):
    """The last snapshot that was taken in this member's daily turn (C3)."""

    taken: datetime


class Outcome(Struct, frozen=True, kw_only=True):
    """`took`: the destinations that got the snapshot. `missing`: the others, with the reason."""

    took: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


def is_due(host: Host, wanted: Backup, copied: Copies, taken: datetime) -> bool:
    """Whether a destination lacks this snapshot, and has not failed just lately."""
    failed = [last for last in copied.places if last.problem]
    skip = {last.place for last in failed if not retention.may_retry(last.tried, host.clock.now())}
    skip |= {last.place for last in _up_to_date(wanted, copied, taken)}
    return any(_label(target) not in skip for target in wanted.copies)


def copy(host: Host, wanted: Backup, node: Node) -> Outcome:
    """Copy to every destination that lacks the newest snapshot. A directory with unencrypted copies
    gets it again, which shows whether they are still there."""
    with host.locks.hold(
        host.paths.copy_lock, what="copying a snapshot of etcd", wait_seconds=COPY_SECONDS
    ):
        stored = snapshots.stored(host)
        if not stored:
            remedy = "`keel mesh etcd backup now` takes one"
            raise Refused("snapshot-none", "this node has no snapshot of etcd yet", remedy)
        taken = snapshots.newest(host) or stored[0].taken
        current = _up_to_date(wanted, load(host), taken)
        done = {last.place for last in current if not last.unencrypted}
        due = [target for target in wanted.copies if _label(target) not in done]
        file = str(snapshots.path(host, taken))
        host.begin(*((True, "copy", _label(target), file) for target in due))
        _remove_encrypted(host)  # left by an interrupted run
        try:
            results = dict(_copy_each(host, wanted, node, due, taken)) if due else {}
        finally:
            _remove_encrypted(host)
        notes = [note for result in results.values() for note in result.notes]
        return Outcome(
            took=tuple(place for place, result in results.items() if not result.problem),
            missing=tuple(f"{place}: {r.problem}" for place, r in results.items() if r.problem),
            notes=(*notes, *_notes_on_unencrypted(host, wanted)),
        )


def mark_daily(host: Host, taken: datetime) -> None:
    host.save(_daily_path(host), Daily(taken=taken))


def refuse_failing(wanted: Backup, copied: Copies) -> None:
    """Refuse while the last try at a destination has failed, or found unencrypted copies."""
    tries = _last_tries(wanted, copied)
    for last in tries:
        if last.problem:
            text = f"the snapshot of {codec.format_time(last.taken)} is not at {last.place}"
            raise Refused("snapshot-not-copied", f"{text}: {last.problem}", REMEDY)
    for last in tries:
        if last.unencrypted and wanted.recipient:
            raise _unencrypted(last)


def load(host: Host) -> Copies:
    return host.load(Copies, host.paths.snapshot_copies) or Copies()


def _last_tries(wanted: Backup, copied: Copies) -> list[Copied]:
    places = set(map(_label, wanted.copies))
    return [last for last in copied.places if last.place in places]


def _up_to_date(wanted: Backup, copied: Copies, taken: datetime) -> list[Copied]:
    """The destinations that have this snapshot, for today's recipient."""
    expected = (taken, wanted.recipient or "", "")
    return [one for one in copied.places if (one.taken, one.recipient, one.problem) == expected]


def _label(target: SnapshotCopy) -> str:
    """A destination's name, without its arguments: they may be secret."""
    if isinstance(target, DirectoryCopy):
        return target.path
    return f"{target.argv[0]} {_digest(' '.join(target.argv))}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def _daily_path(host: Host) -> Path:
    return host.paths.snapshots / "daily.json"


def _remove_encrypted(host: Host) -> None:
    """Remove the temporary files of `_prepare`. A copy that the operator stored here stays."""
    for name in host.files.names(host.paths.snapshots):
        match = snapshots.NAME.fullmatch(name)
        if match and match[2] == snapshots.ENCRYPTED:
            host.files.remove(host.paths.snapshots / name)


def _copy_each(
    host: Host, wanted: Backup, node: Node, due: Sequence[SnapshotCopy], taken: datetime
) -> Iterator[tuple[str, DirectoryResult]]:
    """Try every destination, and record each result (C2)."""
    series = _series(host, node, taken)
    suffix = f".{format_for(wanted.recipient)}" if wanted.recipient else copy_names.PLAIN
    by_time = series.name_by_time(taken, suffix)
    is_daily = store.load_hint(host, Daily, _daily_path(host)) == Daily(taken=taken)
    file, problem = _prepare(host, wanted, taken)
    for target in due:
        if problem:
            result = DirectoryResult(problem=problem)
        elif isinstance(target, DirectoryCopy):
            request = DirectoryRequest(
                source=str(file),
                directory=target.path,
                name=by_time,
                series=series,
                keep=wanted.keep,
            )
            result = _to_directory(host, request)
        else:
            name = series.name_by_weekday(taken, suffix) if is_daily else by_time
            result = DirectoryResult(problem=_to_command(host, target, file, name))
        _record(host, wanted, target, taken, result)
        yield _label(target), result


def _series(host: Host, node: Node, taken: datetime) -> Series:
    note, digits = snapshots.load_note(host, taken), copy_names.ID_DIGITS
    cluster = id_text(note.cluster_id)[:digits] if note else "unknown"
    return Series(node=node.name, mesh=node.mesh[:digits], cluster=cluster)


def _prepare(host: Host, wanted: Backup, taken: datetime) -> tuple[Path, str]:
    """The file to send (C1), and the problem if it could not be made."""
    plain = snapshots.path(host, taken)
    if not host.snapshots.sync_and_verify(plain):  # it would replace or prune a good copy
        return plain, f"{plain} is damaged; `keel mesh etcd backup now` takes a new snapshot"
    if wanted.recipient is None:
        return plain, ""
    encrypted = snapshots.path(host, taken, snapshots.ENCRYPTED)  # the same name for either format
    host.console.waiting(f"encrypting {plain.name}")
    try:
        encryption.encrypt(host, plain, wanted.recipient, encrypted)
    except KeelError as error:
        host.files.remove(encrypted)  # it may fill the disk, and the result must be recorded
        return encrypted, f"{error.summary()}; {error.remedy()}"
    return encrypted, ""


def _to_directory(host: Host, request: DirectoryRequest) -> DirectoryResult:
    host.console.waiting(f"copying {request.name} to {request.directory}")
    argv, stdin = host.snapshots.directory_program(), codec.dumps(request)
    try:
        output = _launch(host, request.directory, argv, ("--pipe",), stdin)
        return codec.loads(DirectoryResult, output, max_bytes=MAX_RESULT_BYTES)
    except DeadlinePassed:
        return DirectoryResult(problem=_timed_out())
    except KeelError as error:
        return DirectoryResult(problem=error.summary())


def _to_command(host: Host, target: CommandTarget, file: Path, name: str) -> str:
    """Returns the problem, or "" on success."""
    host.console.waiting(f"copying {name} to {_label(target)}")
    program, *arguments = target.argv
    argv = (program, *(_with_name(argument, name) for argument in arguments))
    options = (
        f"--property=StandardInput=file:{file}",
        f"--property=SyslogIdentifier={JOURNAL_TAG}",
        f"--setenv={VARIABLE}={name}",
    )
    try:
        _launch(host, _label(target), argv, options)
    except ProcFailed as error:
        if launcher.is_missing_program(error):
            return "a program of the command is missing or cannot be run"
        return f"the command ended with status {error.returncode}"
    except DeadlinePassed:
        return _timed_out()
    return ""


def _with_name(argument: str, name: str) -> str:
    """Substitute the variable, so that a command needs no shell. `$$` stands for `$`: in earlier
    releases systemd expanded these arguments, and specs that allowed for it must keep working."""
    if argument == f"${VARIABLE}":
        return name
    return "$".join(part.replace(f"${{{VARIABLE}}}", name) for part in argument.split("$$"))


def _launch(
    host: Host, place: str, argv: Sequence[str], options: Sequence[str], stdin: bytes = b""
) -> bytes:
    """The unit outlives a keel that is interrupted. It is stopped first, so that one destination
    never has two writers."""
    unit = f"keel-copy-{_digest(place)}.service"
    host.proc.run(("systemctl", "stop", unit), timeout_seconds=COPY_SECONDS, check=False)
    line = launcher.command_line(
        argv,
        description="copy a snapshot of etcd",
        seconds=COPY_SECONDS,
        options=(f"--unit={unit}", *options),
    )
    return host.proc.run(line, stdin=stdin, timeout_seconds=COPY_SECONDS).stdout


def _timed_out() -> str:
    return f"the copy was not done in {COPY_SECONDS / 60:.0f} minutes"


def _record(
    host: Host, wanted: Backup, target: SnapshotCopy, taken: datetime, result: DirectoryResult
) -> None:
    kept, now, place = load(host), host.clock.now(), _label(target)
    last_unencrypted = next((c.last_unencrypted for c in kept.places if c.place == place), None)
    if not (wanted.recipient or result.problem or isinstance(target, DirectoryCopy)):
        last_unencrypted = now
    this = Copied(
        place=place,
        taken=taken,
        tried=now,
        problem=result.problem,
        recipient=wanted.recipient or "",
        unencrypted=result.unencrypted if wanted.recipient else (),
        last_unencrypted=last_unencrypted,
    )
    others = tuple(last for last in kept.places if last.place != place)
    host.save(host.paths.snapshot_copies, replace(kept, places=(*others, this)))


def _notes_on_unencrypted(host: Host, wanted: Backup) -> Iterator[str]:
    if wanted.recipient is None:
        return
    for last in _last_tries(wanted, load(host)):
        if last.unencrypted:
            refusal = _unencrypted(last)
            yield refusal.summary()
            yield f"hint: {refusal.remedy()}"
        if last.last_unencrypted and host.clock.now() - last.last_unencrypted < REMINDER:
            yield (
                f"the command {last.place} got unencrypted copies until"
                f" {last.last_unencrypted:%Y-%m-%d}. Encrypted copies do not replace them: look for"
                f" *{copy_names.PLAIN} at the destination"
            )


def _unencrypted(last: Copied) -> Refused:
    files = " ".join(f"{shlex.quote(str(Path(last.place)))}/{name}" for name in last.unencrypted)
    return Refused(
        "snapshot-copy-unencrypted",
        f"{last.place} still has unencrypted copies from before backup.recipient was set",
        "check that your key opens the newest copy. The unencrypted copies may be the only ones of"
        " an earlier mesh or cluster. If you need none of them,"
        f" run `rm -- {files}`, then `keel mesh etcd backup copy`",
    )
