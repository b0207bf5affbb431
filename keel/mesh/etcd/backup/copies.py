"""Copies the newest snapshot to the destinations in the spec's backup.copies.

Invariants:
* (C1) If backup.recipient is set, or the mesh has a recovery key, only encrypted files leave this
  machine. keel never stores the private key.
* (C2) Every failure is recorded for its destination. So the failure causes a warning and a retry.
* (C3) At a command destination, only the daily snapshot reuses a name. Any other snapshot may have
  been taken after a mistake, and must not replace a good copy.
* Copies have a separate lock, so a slow copy never delays a new snapshot.
* A snapshot's checksum is verified before the copy, so a damaged snapshot never replaces or prunes
  a good copy.
* The copies of unreadable snapshots are a separate series, so they never replace or prune the copy
  of a readable snapshot. The operator sees the difference in the name.
* (C4) A copy that takes too long counts as failed while it still runs, because a process that waits
  for a hanging share can report nothing.
"""

import hashlib
import shlex
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct

from keel.formats import codec
from keel.mesh.etcd.backup import copy_names, encryption, snapshots
from keel.mesh.etcd.backup.copy_names import DirectoryRequest, DirectoryResult, Series
from keel.mesh.etcd_ids import id_text
from keel.mesh.node import launcher, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import DeadlinePassed, KeelError, ProcFailed, Refused
from keel.spec.model import Backup, CommandTarget, DirectoryCopy, SnapshotCopy
from keel.spec.recipient import format_for
from keel.values.record_types import StateRecord, replace
from keel.values.types import EtcdClusterId

COPY_SECONDS = 3600.0
USUAL_SECONDS = 120.0
SLOWEST_BYTES_PER_SECOND = 250_000
"""A copy is overdue after USUAL_SECONDS plus the time that the snapshot takes at this rate."""
OVERDUE = "the copy has not finished, so the destination hangs or is very slow"
MAX_RESULT_BYTES = 1 << 20
JOURNAL_TAG = "keel-copy"
VARIABLE = "KEEL_SNAPSHOT"
SHORT_PAUSE = timedelta(minutes=2)
LONG_PAUSE = timedelta(minutes=12)
SHORT_PAUSES_FOR = timedelta(hours=1)
"""A failed copy is retried by each run of the etcd timer at first. Later it is retried by every
third run, because each attempt may send the whole database."""
REMINDER = timedelta(days=7)
"""How long keel reminds the operator of unencrypted copies at a command destination. keel cannot
check whether those copies still exist."""
REMEDY = (
    "fix the cause, such as a share that is not mounted, then run `keel mesh etcd backup copy`. If"
    f" the destination is a command, `journalctl -t {JOURNAL_TAG}` shows the command's output"
)


class Copied(StateRecord, frozen=True, kw_only=True):
    """The last attempt to copy to one destination. `problem` is empty if the attempt succeeded."""

    place: str
    taken: datetime
    tried: datetime
    problem: str = ""
    recipient: str | None = None
    """Empty for an unencrypted copy."""
    unencrypted: tuple[str, ...] = ()
    """Shell patterns for the unencrypted copies in a directory. Empty without a recipient."""
    last_unencrypted: datetime | None = None
    """The last time that a command destination received an unencrypted copy."""
    cluster_id: EtcdClusterId | None = None
    """The cluster that the snapshot is of."""
    failing_since: datetime | None = None
    """The time of the first failure in a row."""

    def may_retry(self, now: datetime) -> bool:
        """`tried` may be in the future, if the clock was ahead at that time."""
        has_lasted = self.tried - (self.failing_since or self.tried) >= SHORT_PAUSES_FOR
        return abs(now - self.tried) >= (LONG_PAUSE if has_lasted else SHORT_PAUSE)


class Copies(StateRecord, frozen=True, kw_only=True):
    places: tuple[Copied, ...] = ()


class Running(StateRecord, frozen=True, kw_only=True):
    """The attempt that has begun, as it is reported from the monotonic time `overdue_at` on."""

    attempt: Copied
    overdue_at: float


class Daily(StateRecord, frozen=True, kw_only=True):
    """The time of this member's last daily snapshot (C3)."""

    taken: datetime


class Outcome(Struct, frozen=True, kw_only=True):
    """`took` has the destinations that received the snapshot. `missing` has the destinations that
    failed, each with the reason."""

    took: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


def settings(wanted: Backup, node: Node) -> Backup:
    """Return the spec's settings. Without a recipient there, the recovery key is the recipient."""
    key = node.view.recovery_key
    return wanted if wanted.recipient or key is None else replace(wanted, recipient=key.recipient)


def is_due(host: Host, wanted: Backup, copied: Copies, taken: datetime) -> bool:
    """Whether a destination lacks this snapshot, and has not just failed."""
    failed = [last for last in copied.places if last.problem]
    skip = {last.place for last in failed if not last.may_retry(host.clock.now())}
    skip |= {last.place for last in _up_to_date(wanted, copied, taken)}
    return any(_label(target) not in skip for target in wanted.copies)


def copy(host: Host, wanted: Backup, node: Node) -> Outcome:
    """Copy the newest snapshot to every destination that lacks it.

    A directory that has unencrypted copies receives the snapshot again, because each copy also
    checks whether those files still exist.
    """
    wanted = settings(wanted, node)
    with host.locks.hold(host.paths.copy_lock, what="copying snapshots", wait_seconds=COPY_SECONDS):
        stored = snapshots.stored(host)
        if not stored:
            remedy = "run `keel mesh etcd backup now` to take a snapshot and copy it"
            raise Refused("snapshot-none", "this node has no snapshot of etcd to copy", remedy)
        taken = snapshots.newest(host) or stored[0].taken
        current = _up_to_date(wanted, load_with_overdue(host), taken)
        done = {last.place for last in current if not last.unencrypted}
        due = [target for target in wanted.copies if _label(target) not in done]
        file = snapshots.path(host, taken)
        places = map(_label, due)
        host.begin(*((True, "copy", place, f"copy {file} to {place}") for place in places))
        _remove_encrypted(host)  # an interrupted run may have left such a file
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
    """Raise Refused if the last attempt at a destination failed, or found unencrypted copies."""
    tries = _last_tries(wanted, copied)
    for last in tries:
        if last.problem:
            time = codec.format_time(last.taken)
            text = f"cannot copy the snapshot from {time} to {last.place}: {last.problem}"
            raise Refused("snapshot-not-copied", text, REMEDY)
    for last in tries:
        if last.unencrypted and wanted.recipient:
            raise _unencrypted(last)


def load(host: Host) -> Copies:
    return host.load(Copies, host.paths.snapshot_copies) or Copies()


def load_with_overdue(host: Host) -> Copies:
    """Like `load`, but an overdue attempt replaces the last one at its destination (C4)."""
    running = store.load_optional(host, Running, host.paths.running_copy)
    if running is None or host.clock.monotonic() < running.overdue_at:
        return load(host)
    return _with_attempt(load(host), running.attempt)


def _with_attempt(copied: Copies, attempt: Copied) -> Copies:
    others = (last for last in copied.places if last.place != attempt.place)
    return replace(copied, places=(*others, attempt))


def last_attempts(host: Host, wanted: Backup) -> dict[str, Copied | None]:
    """Return the last attempt for each destination, or None if there has been no attempt."""
    attempts = {
        last.place: replace(
            last, cluster_id=last.cluster_id or snapshots.cluster_of(host, last.taken)
        )
        for last in load_with_overdue(host).places
    }
    return {place: attempts.get(place) for place in map(_label, wanted.copies)}


def _last_tries(wanted: Backup, copied: Copies) -> list[Copied]:
    places = set(map(_label, wanted.copies))
    return [last for last in copied.places if last.place in places]


def _up_to_date(wanted: Backup, copied: Copies, taken: datetime) -> list[Copied]:
    """The destinations that have this snapshot, encrypted as the spec currently requires."""
    expected = (taken, wanted.recipient or "", "")
    return [one for one in copied.places if (one.taken, one.recipient, one.problem) == expected]


def _label(target: SnapshotCopy) -> str:
    """A destination's name. A hash replaces a command's arguments, because they may be secret."""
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
    """Copy to each destination in `due`, and record each result (C2)."""
    series = _series(host, node, taken)
    suffix = f".{format_for(wanted.recipient)}" if wanted.recipient else copy_names.PLAIN
    by_time = series.name_by_time(taken, suffix)
    is_daily = store.load_optional(host, Daily, _daily_path(host)) == Daily(taken=taken)
    size = host.snapshots.size(snapshots.path(host, taken))
    file, problem = _prepare(host, wanted, taken)
    for target in due:
        _note_start(host, target, taken, size)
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
        host.files.remove(host.paths.running_copy)
        _record(host, wanted, target, taken, result)
        yield _label(target), result


def _note_start(host: Host, target: SnapshotCopy, taken: datetime, size: int) -> None:
    attempt = Copied(place=_label(target), taken=taken, tried=host.clock.now(), problem=OVERDUE)
    overdue_at = host.clock.monotonic() + USUAL_SECONDS + size / SLOWEST_BYTES_PER_SECOND
    store.save_optional(
        host, host.paths.running_copy, Running(attempt=attempt, overdue_at=overdue_at)
    )


def _series(host: Host, node: Node, taken: datetime) -> Series:
    note = snapshots.load_note(host, taken)
    digits = copy_names.ID_DIGITS
    cluster = id_text(note.cluster_id)[:digits] if note else "unknown"
    if note and note.problem:  # Such a copy must never replace a readable one.
        cluster += copy_names.UNREADABLE
    return Series(node=node.name, mesh=node.mesh[:digits], cluster=cluster)


def _prepare(host: Host, wanted: Backup, taken: datetime) -> tuple[Path, str]:
    """Return the file to send (C1), and the problem if that file is not usable."""
    plain = snapshots.path(host, taken)
    # A damaged snapshot must never replace a good copy.
    if not host.snapshots.sync_and_verify(plain):
        return plain, f"{plain} is damaged. Run `keel mesh etcd backup now` to take a new snapshot"
    if wanted.recipient is None:
        return plain, ""
    encrypted = snapshots.path(host, taken, snapshots.ENCRYPTED)  # the same name for either format
    host.console.waiting("Encrypting the snapshot")
    try:
        encryption.encrypt(host, plain, wanted.recipient, encrypted)
    except KeelError as error:
        host.files.remove(encrypted)  # Recording the failure needs the space (C2).
        remedy = error.remedy()
        return encrypted, f"{error.summary()}. {remedy[:1].upper()}{remedy[1:]}"
    return encrypted, ""


def _to_directory(host: Host, request: DirectoryRequest) -> DirectoryResult:
    host.console.waiting(_shorten(f"Copying the snapshot to {request.directory}"))
    argv = host.snapshots.directory_program()
    stdin = codec.dumps(request)
    try:
        output = _launch(host, request.directory, argv, ("--pipe",), stdin)
        return codec.loads(DirectoryResult, output, max_bytes=MAX_RESULT_BYTES)
    except DeadlinePassed:
        return DirectoryResult(problem=_timed_out())
    except ProcFailed as error:
        not_started = launcher.why_not_started(error.returncode, error.stderr_tail, "the copy")
        return DirectoryResult(problem=not_started or error.summary())
    except KeelError as error:
        return DirectoryResult(problem=error.summary())


def _to_command(host: Host, target: CommandTarget, file: Path, name: str) -> str:
    """Run the command with the file as its input. Returns the problem, or "" on success."""
    host.console.waiting(_shorten(f"Copying the snapshot to {_label(target)}"))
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
            return "the command needs a program that is missing or not executable"
        not_started = launcher.why_not_started(error.returncode, error.stderr_tail)
        return not_started or f"the command failed with status {error.returncode}"
    except DeadlinePassed:
        return _timed_out()
    return ""


def _with_name(argument: str, name: str) -> str:
    """Substitute the variable, so that a command needs no shell.

    `$$` stands for `$`, as in systemd.
    """
    if argument == f"${VARIABLE}":
        return name
    return "$".join(part.replace(f"${{{VARIABLE}}}", name) for part in argument.split("$$"))


def _launch(
    host: Host, place: str, argv: Sequence[str], options: Sequence[str], stdin: bytes = b""
) -> bytes:
    """Run the command in a transient unit, and return its output.

    The unit keeps running if keel is interrupted. So any earlier unit for this destination is
    stopped first, and a destination never has two writers.
    """
    unit = f"keel-copy-{_digest(place)}.service"
    host.proc.run(("systemctl", "stop", unit), timeout_seconds=COPY_SECONDS, check=False)
    line = launcher.command_line(
        argv,
        description="copy a snapshot of etcd",
        seconds=COPY_SECONDS,
        options=(f"--unit={unit}", *options),
    )
    return host.proc.run(line, stdin=stdin, timeout_seconds=COPY_SECONDS).stdout


def _shorten(progress: str) -> str:
    """A destination may have any length, and a line of progress has to fit in 80 columns."""
    return progress if len(progress) < 80 else f"{progress[:76]}..."


def _timed_out() -> str:
    return f"the copy timed out after {COPY_SECONDS / 60:.0f} minutes"


def _record(
    host: Host, wanted: Backup, target: SnapshotCopy, taken: datetime, result: DirectoryResult
) -> None:
    kept = load(host)
    now = host.clock.now()
    place = _label(target)
    last_unencrypted = next((c.last_unencrypted for c in kept.places if c.place == place), None)
    failing_since = next((c.failing_since for c in kept.places if c.place == place), None)
    is_command = not isinstance(target, DirectoryCopy)
    if is_command and not wanted.recipient and not result.problem:
        last_unencrypted = now
    this = Copied(
        place=place,
        taken=taken,
        tried=now,
        problem=result.problem,
        recipient=wanted.recipient or "",
        unencrypted=result.unencrypted if wanted.recipient else (),
        last_unencrypted=last_unencrypted,
        cluster_id=snapshots.cluster_of(host, taken),
        failing_since=(failing_since or now) if result.problem else None,
    )
    host.save(host.paths.snapshot_copies, _with_attempt(kept, this))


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
                f"the command {last.place} received unencrypted copies until"
                f" {last.last_unencrypted:%Y-%m-%d}. Encrypted copies do not replace those files."
                f" Check the destination for *{copy_names.PLAIN}"
            )


def _unencrypted(last: Copied) -> Refused:
    files = " ".join(f"{shlex.quote(str(Path(last.place)))}/{name}" for name in last.unencrypted)
    return Refused(
        "snapshot-copy-unencrypted",
        f"{last.place} still has unencrypted copies, although new copies are encrypted",
        "check that your private key decrypts the newest copy. The unencrypted files may be the"
        " only copies of an earlier mesh or cluster. If you need none of those files,"
        f" run `rm -- {files}`, then run `keel mesh etcd backup copy`",
    )
