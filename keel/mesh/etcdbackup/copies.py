"""Copies the newest snapshot off this machine, to the spec's backup.copies.

Each copy runs in a transient unit outside keel's sandbox, as it may need mounts or the network.
With backup.recipient only encrypted files leave; keel never keeps the private key. Copies have a
lock of their own, so that no new snapshot waits for one.
"""

import hashlib
from datetime import datetime
from pathlib import Path

from keel import codec
from keel.errors import DeadlinePassed, ProcFailed, Refused
from keel.mesh.etcdbackup import retention, snapshots
from keel.outcome import Done, Incomplete
from keel.ports import Host
from keel.recordtypes import StateRecord, replace
from keel.spec.model import Backup, DirectoryCopy, SnapshotCopy
from keel.types import WgKey

COPY_SECONDS = 3600.0
INTO_DIRECTORY = 'cat >"$1.part" && sync "$1.part" && mv "$1.part" "$1"'
JOURNAL_TAG = "keel-copy"
REMEDY = (
    f"`journalctl -t {JOURNAL_TAG}` has what was said there; see backup.copies in the spec, then"
    " `keel mesh etcd backup copy`"
)


class Copied(StateRecord, frozen=True, kw_only=True):
    """The last try at one destination; `problem` is empty if it succeeded."""

    place: str
    taken: datetime
    tried: datetime
    problem: str = ""


class Copies(StateRecord, frozen=True, kw_only=True):
    places: tuple[Copied, ...] = ()


def _lacking(wanted: Backup, copied: Copies, taken: datetime) -> list[SnapshotCopy]:
    done = {last.place for last in copied.places if last.taken == taken and not last.problem}
    return [target for target in wanted.copies if _label(target) not in done]


def is_due(host: Host, wanted: Backup, copied: Copies, taken: datetime) -> bool:
    """Whether a destination lacks this snapshot, and has not failed just lately."""
    failed = [last for last in copied.places if last.problem]
    skip = {last.place for last in failed if not retention.may_retry(last.tried, host.clock.now())}
    return any(_label(target) not in skip for target in _lacking(wanted, copied, taken))


def copy(
    host: Host, wanted: Backup, node: str
) -> Done[tuple[str, ...]] | Incomplete[tuple[str, ...]]:
    """Copy to every destination that lacks the newest snapshot, and return those that took it.
    `node`: this node's name, for the file's."""
    succeeded: list[str] = []
    failed: list[str] = []
    with host.locks.hold(
        host.paths.copy_lock, what="copying a snapshot of etcd", wait_seconds=COPY_SECONDS
    ):
        stored = snapshots.stored(host)
        if not stored:
            remedy = "`keel mesh etcd backup now` takes one"
            raise Refused("snapshot-none", "this node has no snapshot of etcd yet", remedy)
        newest = snapshots.newest(host) or stored[0].taken
        due, file = _lacking(wanted, load(host), newest), snapshots.path(host, newest)
        host.begin(*((True, "copy", _label(target), str(file)) for target in due))
        for name in host.files.names(host.paths.snapshots):
            if name.endswith(snapshots.ENCRYPTED):  # left by an interrupted run
                host.files.remove(host.paths.snapshots / name)
        if due and wanted.recipient is not None:
            sealed = snapshots.path(host, newest, snapshots.ENCRYPTED)
            host.snapshots.encrypt(file, sealed, WgKey(wanted.recipient))
            file = sealed
        for target in due:
            host.console.waiting(f"copying {file.name} to {_label(target)}")
            problem = _send(host, target, file, f"{node}-{newest:%A}{file.suffix}".lower())
            now, place = host.clock.now(), _label(target)
            kept, this = load(host), Copied(place=place, taken=newest, tried=now, problem=problem)
            others = tuple(last for last in kept.places if last.place != place)
            host.save(host.paths.snapshot_copies, replace(kept, places=(*others, this)))
            if problem:
                failed.append(f"{place}: {problem}")
            else:
                succeeded.append(place)
        if file.suffix != snapshots.DATA:
            host.files.remove(file)
    if failed:
        return Incomplete(value=tuple(succeeded), missing=tuple(failed), remedy=REMEDY)
    return Done(value=tuple(succeeded))


def refuse_failing(wanted: Backup, copied: Copies) -> None:
    """Refuse while the last try at a destination of the spec has failed."""
    places = set(map(_label, wanted.copies))
    for last in copied.places:
        if last.problem and last.place in places:
            text = f"the snapshot of {codec.format_time(last.taken)} is not at {last.place}"
            raise Refused("snapshot-not-copied", f"{text}: {last.problem}", REMEDY)


def load(host: Host) -> Copies:
    return host.load(Copies, host.paths.snapshot_copies) or Copies()


def _label(target: SnapshotCopy) -> str:
    """A destination's name, without its arguments: they may be secret."""
    if isinstance(target, DirectoryCopy):
        return target.path
    return f"{target.argv[0]} {hashlib.sha256(' '.join(target.argv).encode()).hexdigest()[:8]}"


def _send(host: Host, target: SnapshotCopy, file: Path, name: str) -> str:
    """Returns the problem, or "" on success."""
    into = ("/bin/sh", "-c", INTO_DIRECTORY, "copy")
    argv = (*into, f"{target.path}/{name}") if isinstance(target, DirectoryCopy) else target.argv
    launcher = (
        *("systemd-run", "--quiet", "--collect", "--wait", "--service-type=exec"),
        "--description=keel: copy a snapshot of etcd",  # the argv would stand in the journal
        f"--property=RuntimeMaxSec={COPY_SECONDS:.0f}",
        f"--property=StandardInput=file:{file}",
        f"--property=SyslogIdentifier={JOURNAL_TAG}",
        f"--setenv=KEEL_SNAPSHOT={name}",
        "--",
    )
    try:
        host.proc.run([*launcher, *argv], timeout_seconds=COPY_SECONDS)
    except ProcFailed as error:
        return f"its program ended with status {error.returncode}"
    except DeadlinePassed:
        return f"it was not done in {COPY_SECONDS / 60:.0f} minutes"
    return ""
