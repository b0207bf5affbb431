"""The newest snapshot, copied to where the spec says: a fire takes the machine with its snapshots.

Owns which place lacks it, and why. Each is written by a program in a unit of its own, outside
keel's sandbox: a mount, a remote shell or a backup program needs who knows what.

(C1) What a place took it is not sent again; what it did not take is tried again by the next run.
(C2) With a recipient nothing leaves this machine that is not encrypted to it. The private half of
     that key is the operator's, and is kept nowhere by keel.
(C3) No new snapshot waits for a copy, which may take an hour: the lock is the copies' own.
"""

from __future__ import annotations

import base64
import hashlib
from datetime import datetime
from pathlib import Path

from msgspec.structs import replace

from keel import codec
from keel.errors import BadValue, DeadlinePassed, ProcFailed, Refused, StateCorrupt
from keel.mesh.etcdbackup import snapshots
from keel.mesh.etcdbackup.snapshots import DATA, ENCRYPTED
from keel.mesh.membership.keypairs import KEY_BYTES, wg_pair
from keel.outcome import Done, Incomplete, Plan
from keel.ports import Host
from keel.publicrecord import StateRecord
from keel.spec.model import Backup, DirectoryCopy, SnapshotCopy
from keel.types import Secret, WgKey

COPY_SECONDS = 3600.0
INTO_DIRECTORY = 'cat >"$1.part" && sync "$1.part" && mv "$1.part" "$1"'
WORDS = "keel-copy"
"""What its program said has this name in the journal."""
REMEDY = (
    f"`journalctl -t {WORDS}` has what was said there; see backup.copies in the spec, then"
    " `keel mesh etcd backup copy`"
)


class Copied(StateRecord, frozen=True, kw_only=True):
    """What became of the newest snapshot at one place; `problem` is empty once it took it."""

    place: str
    taken: datetime
    tried: datetime
    problem: str = ""


class Copies(StateRecord, frozen=True, kw_only=True):
    """copies.json"""

    places: tuple[Copied, ...] = ()


def missing(host: Host, wanted: Backup, copied: Copies) -> tuple[SnapshotCopy, ...]:
    """The places that lack the newest snapshot."""
    newest = _newest(host)
    have = {one.place for one in copied.places if one.taken == newest and not one.problem}
    return tuple(one for one in wanted.copies if _name_of(one) not in have)


def is_due(host: Host, wanted: Backup, copied: Copies, before: datetime) -> bool:
    """Whether a place lacks the newest one, and did not refuse it since that moment."""
    rest = {one.place for one in copied.places if one.problem and one.tried > before}
    return any(_name_of(one) not in rest for one in missing(host, wanted, copied))


def copy(
    host: Host, wanted: Backup, node: str
) -> Done[tuple[str, ...]] | Incomplete[tuple[str, ...]]:
    """The newest snapshot at every place that lacks it; the names of those that took it. `node`:
    what this one is called there."""
    took: list[str] = []
    failed: list[str] = []
    with host.locks.hold(
        host.paths.copy_lock, what="copying a snapshot of etcd", wait_seconds=COPY_SECONDS
    ):
        newest = _newest(host)  # another run may have taken and copied one while this one waited
        due, file = missing(host, wanted, load(host)), snapshots.path(host, newest)
        host.begin(Plan.of(*((True, "copy", _name_of(one), str(file)) for one in due)))
        for name in host.files.names(host.paths.snapshots):
            if name.endswith(ENCRYPTED):  # of a copying that was cut off
                host.files.remove(host.paths.snapshots / name)
        if due and wanted.recipient is not None:
            sealed = snapshots.path(host, newest, ENCRYPTED)
            host.snapshots.encrypt(file, sealed, WgKey(wanted.recipient))
            file = sealed
        for one in due:
            host.console.waiting(f"copying {file.name} to {_name_of(one)}")
            problem = _send(host, one, file, f"{node}-{newest:%A}{file.suffix}".lower())
            now, place = host.clock.now(), _name_of(one)
            _note(host, Copied(place=place, taken=newest, tried=now, problem=problem))
            if problem:
                failed.append(f"{place}: {problem}")
            else:
                took.append(place)
        if file.suffix != DATA:
            host.files.remove(file)
    if failed:
        return Incomplete(value=tuple(took), missing=tuple(failed), remedy=REMEDY)
    return Done(value=tuple(took))


def refuse_failing(wanted: Backup, copied: Copies) -> None:
    """Refused `snapshot-not-copied` while a place of the spec took none at the last try."""
    places = {_name_of(one) for one in wanted.copies}
    for one in copied.places:
        if one.problem and one.place in places:
            text = f"the snapshot of {codec.format_time(one.taken)} is not at {one.place}"
            raise Refused("snapshot-not-copied", f"{text}: {one.problem}", REMEDY)


def load(host: Host) -> Copies:
    path = host.paths.snapshot_copies
    return codec.read_state(Copies, path, host.files.read(path)) or Copies()


def _newest(host: Host) -> datetime:
    found = snapshots.stored(host)
    if not found:
        raise Refused(
            "snapshot-none",
            "this node has no snapshot of etcd yet",
            "`keel mesh etcd backup now` takes one",
        )
    return found[0].taken


def _name_of(one: SnapshotCopy) -> str:
    """A place in a word, without what may be secret in its arguments."""
    if isinstance(one, DirectoryCopy):
        return one.path
    return f"{one.argv[0]} {hashlib.sha256(' '.join(one.argv).encode()).hexdigest()[:8]}"


def _send(host: Host, one: SnapshotCopy, file: Path, name: str) -> str:
    """Empty once it was taken; else what is wrong."""
    into = ("/bin/sh", "-c", INTO_DIRECTORY, "copy")
    argv = (*into, f"{one.path}/{name}") if isinstance(one, DirectoryCopy) else one.argv
    launcher = (
        *("systemd-run", "--quiet", "--collect", "--wait", "--service-type=exec"),
        "--description=keel: copy a snapshot of etcd",  # the argv would stand in the journal
        f"--property=RuntimeMaxSec={COPY_SECONDS:.0f}",
        f"--property=StandardInput=file:{file}",
        f"--property=SyslogIdentifier={WORDS}",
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


def _note(host: Host, copied: Copied) -> None:
    kept = load(host)
    others = tuple(one for one in kept.places if one.place != copied.place)
    state = replace(kept, places=(*others, copied))
    host.files.write(host.paths.snapshot_copies, codec.dumps(state))


def make_key(host: Host, file: Path) -> WgKey:
    """A new pair: the private half in a new file, the public one returned."""
    _new_file(host, file)
    pair = wg_pair(Secret(host.random.bytes(KEY_BYTES)))
    host.files.write(file, base64.b64encode(pair.private.reveal()) + b"\n")
    return pair.public


def decrypt(host: Host, file: Path, key: Path, to: Path) -> None:
    """The snapshot in an encrypted copy, as a new file. BadSignature when it is for another key, or
    not whole."""
    _new_file(host, to)
    try:
        raw = host.files.read(key, max_bytes=KEY_BYTES * 4) or b""
        private = wg_pair(Secret(base64.b64decode(raw.strip(), validate=True))).private
    except (ValueError, BadValue, StateCorrupt) as error:
        raise BadValue(
            str(key),
            "not a key of `keel mesh etcd backup key`",
            remedy="name the file that it wrote, or a copy of that: --key FILE",
        ) from error
    host.snapshots.decrypt(file, to, private)


def _new_file(host: Host, file: Path) -> None:
    if host.files.exists(file):
        raise Refused("file-taken", f"{file} is there already", "name a new file")
    host.begin(Plan.of((True, "write", str(file), "a new file, root's alone")))
