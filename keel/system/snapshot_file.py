"""Reads the keys and leases from a snapshot of etcd, which may be gzipped.

keel parses the file itself. A running etcd would let the snapshot's leases expire, and would reject
keel if the snapshot has user authentication enabled. etcdutl gives the same error for a gzipped, an
encrypted and a truncated file. Either program would leave an unencrypted copy behind if it were
killed.

Invariants:
* If the file has a checksum, it is verified before any record is parsed. Every record is parsed
  before the first key is returned. A bad file raises Refused with the cause.
* (S1) A gzipped snapshot is unpacked into an unnamed file, which disappears with the process.
  Unpacking leaves RESERVE_BYTES of the disk free.
* Only the names of the keys are kept in memory. Values are read when they are needed.
* (S2) `read_through` refuses the same records as a restore. It keeps no key in memory, because it
  runs in units that have a memory limit.
"""

import fcntl
import gzip
import hashlib
import os
import shlex
import stat
import tempfile
import zlib
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain
from pathlib import Path
from typing import IO

from msgspec import Struct

from keel.mesh.etcd.backup import copy_formats, protobuf
from keel.places.paths import Paths
from keel.ports import Clock, Console, Files, Machine, Pace
from keel.ports.etcd import KeyValue
from keel.ports.snapshots import Selection, Write
from keel.results.errors import Refused
from keel.system import boltdb, etcd_progress, etcd_records
from keel.system.files import disk_errors

PIECE = 1 << 20
DIGEST_BYTES = hashlib.sha256().digest_size
GZIP_MAGIC = b"\x1f\x8b"
MAX_UNPACKED_BYTES = 16 << 30  # twice etcd's largest quota
RESERVE_BYTES = 512 << 20
NAME_BYTES = 220  # the memory that each key needs, apart from the characters of its name
LEASE_ID, LEASE_TTL = 1, 2  # the fields of leasepb.Lease
LIST_REMEDY = "`keel mesh etcd backup list` shows this member's snapshots"
BAD_FILE_REMEDY = f"copy the file again, or use another snapshot. {LIST_REMEDY}"


class SnapshotKeys:
    """Implements keel.ports.snapshots.SnapshotContent. Messages call the file `name`."""

    def __init__(self, database: boltdb.Database, name: Path, *, verified: bool) -> None:
        self.verified = verified
        self.compacted = etcd_progress.compacted_revision(database)
        self.revision = max(self.compacted, etcd_progress.last_revision(database))
        self._database = database
        self._name = name
        self._places: dict[bytes, tuple[int, int]] = {}
        self._leases: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._places)

    def __iter__(self) -> Iterator[KeyValue]:
        """Yield every key, in order."""
        return self.with_prefix(b"")

    def with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        """Yield the keys that begin with `prefix`, in order."""
        with _errors(self._name):
            for key in sorted(key for key in self._places if key.startswith(prefix)):
                stored = etcd_records.stored_key(self._database.read(*self._places[key]))
                yield KeyValue(key=key, value=stored.value, lease=stored.lease)

    def writes(self, prefix: bytes) -> Iterator[Write]:
        """Yield the history of the keys that begin with `prefix`, the newest write first."""
        entries = self._database.last_entries(b"key", None)
        with _errors(self._name):
            for key, entry in _with_keys(self._database, entries):
                if key.startswith(prefix):
                    revision = etcd_records.revision(entry.key)
                    yield Write(
                        revision=revision, key=key, is_deletion=etcd_records.is_deletion(entry)
                    )

    def keep_only(self, prefix: bytes) -> None:
        """Forget the keys that do not begin with `prefix`."""
        for key in [key for key in self._places if not key.startswith(prefix)]:
            del self._places[key]

    def lease_seconds(self, lease: int) -> int:
        """The TTL that the lease was granted with, or 0 if the snapshot lacks the lease."""
        return self._leases.get(lease, 0)

    def load(self, selection: Selection) -> Iterator[int]:
        """Replay the history as etcd does at its start. Yields the number of records so far."""
        self._leases = dict(_leases(self._database))
        used_bytes = 0
        for number, (key, entry) in enumerate(_history(self._database), 1):
            yield number
            is_late = 0 < selection.before <= etcd_records.revision(entry.key)
            if is_late or not key.startswith(selection.prefixes):
                continue
            if not etcd_records.is_deletion(entry):
                used_bytes += 0 if key in self._places else NAME_BYTES + len(key)
                self._places[key] = (entry.offset, entry.size)
            elif key in self._places and (not selection.with_deleted or self._has_expired(key)):
                del self._places[key]
            if selection.max_bytes is not None and used_bytes > selection.max_bytes:
                raise _unreadable(f"{self._name} has too many keys", "use a longer prefix")

    def _has_expired(self, key: bytes) -> bool:
        lease = etcd_records.stored_key(self._database.read(*self._places[key])).lease
        return lease != 0 and lease not in self._leases


class SnapshotReader(Struct, frozen=True):
    paths: Paths
    files: Files
    machine: Machine
    clock: Clock
    console: Console

    @contextmanager
    def open_snapshot(self, file: Path, name: Path, selection: Selection) -> Iterator[SnapshotKeys]:
        """Open a snapshot. Messages call the file `name`, as `file` may be a decrypted copy."""
        with ExitStack() as stack:
            with _errors(name):
                source: IO[bytes] = stack.enter_context(_open(file, name))
                if os.pread(source.fileno(), len(GZIP_MAGIC), 0) == GZIP_MAGIC:
                    source = stack.enter_context(self._unpacked(source, name))
                header = _header(source, name)
                verified = self._verify(source, header)
                keys = SnapshotKeys(
                    boltdb.Database(source.fileno(), header), name, verified=verified
                )
                pace = Pace(self.clock)
                for number in keys.load(selection):
                    if pace.due():
                        self.console.waiting(f"Reading the snapshot: {number} records done")
            yield keys

    @contextmanager
    def _unpacked(self, source: IO[bytes], name: Path) -> Iterator[IO[bytes]]:
        """Unpack a gzipped file into an unnamed file (S1)."""
        directory = self.paths.snapshots
        pace = Pace(self.clock)
        self.files.make_dir(directory)
        room = min(MAX_UNPACKED_BYTES, self.machine.free_bytes(directory) - RESERVE_BYTES)
        with ExitStack() as stack:
            with disk_errors(directory):
                target = stack.enter_context(tempfile.TemporaryFile(dir=directory))
            packed = stack.enter_context(gzip.GzipFile(fileobj=source))
            while piece := packed.read(PIECE):
                if not target.tell():
                    _require_database(piece, name)
                if target.tell() + len(piece) > room:
                    raise Refused(
                        "snapshot-no-room",
                        f"unpacking {name} needs more than the available {max(0, room) >> 20} MB",
                        f"free some space (see `df -h {shlex.quote(str(directory))}`), or unpack"
                        " the file on another disk",
                    )
                with disk_errors(directory):
                    target.write(piece)
                    target.flush()
                if pace.due():
                    self.console.waiting(f"Unpacking the snapshot: {target.tell() >> 20} MB done")
            yield target

    def _verify(self, source: IO[bytes], header: boltdb.Header) -> bool:
        """Verify the SHA-256 that follows the database. Returns False if there is no checksum."""
        size = _size(source)
        if size % header.page_bytes == 0:
            return False
        digest = hashlib.sha256()
        end = size - DIGEST_BYTES
        pace = Pace(self.clock)
        for offset in range(0, end, PIECE):
            digest.update(os.pread(source.fileno(), min(PIECE, end - offset), offset))
            if pace.due():
                self.console.waiting(
                    f"Verifying the snapshot: {offset >> 20} of {size >> 20} MB done"
                )
        if os.pread(source.fileno(), DIGEST_BYTES, end) != digest.digest():
            raise ValueError("the checksum does not match the content")
        return True


def read_through(file: Path, name: Path) -> Iterator[int]:
    """Parse every record of a plain snapshot (S2). Yields the number of records so far."""
    with _errors(name), _open(file, name) as source:
        database = boltdb.Database(source.fileno(), _header(source, name))
        for number, _ in enumerate(chain(_history(database), _leases(database)), 1):
            yield number


def applied_index(file: Path) -> int:
    """Return the index of the last log entry that is in the database, or 0 if there is none."""
    with _errors(file), _open(file, file) as source:
        return etcd_progress.applied_index(boltdb.Database(source.fileno(), _header(source, file)))


def _history(database: boltdb.Database) -> Iterator[tuple[bytes, boltdb.Entry]]:
    """Yield each write and each deletion with its key, oldest first."""
    return _with_keys(database, database.bucket(b"key"))


def _with_keys(
    database: boltdb.Database, entries: Iterable[boltdb.Entry]
) -> Iterator[tuple[bytes, boltdb.Entry]]:
    for entry in entries:
        # `etcdutl snapshot restore --bump-revision` writes an empty record, so every reset leaves
        # one. That record names no key, and survives compaction and defragmentation.
        if entry.size:
            yield etcd_records.stored_key(database.read(entry.offset, entry.size)).key, entry


def _leases(database: boltdb.Database) -> Iterator[tuple[int, int]]:
    """Yield each lease's ID and TTL."""
    for entry in database.bucket(b"lease"):
        fields = dict(protobuf.fields(database.read(entry.offset, entry.size)))
        lease = fields.get(LEASE_ID)
        seconds = fields.get(LEASE_TTL, 0)
        if not isinstance(lease, int) or not isinstance(seconds, int):
            raise ValueError("a lease's record is invalid")
        yield etcd_records.signed(lease), seconds


def _open(file: Path, name: Path) -> IO[bytes]:
    mode = file.stat().st_mode
    if stat.S_ISDIR(mode):
        remedy = (
            "pass a snapshot file. In a data directory of etcd, that file is member/snap/db."
            f" {LIST_REMEDY}"
        )
        raise _unreadable(f"{name} is a directory", remedy)
    if not stat.S_ISREG(mode):
        raise _unreadable(f"{name} is not a regular file", "save the snapshot to a file first")
    source = file.open("rb")
    try:
        fcntl.flock(source, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError as error:
        source.close()
        raise _unreadable(
            f"{name} is locked by another process, such as a running etcd",
            "stop that process first, or take a snapshot with `etcdctl snapshot save FILE`",
        ) from error
    except OSError:
        pass  # some network file systems do not support locks
    return source


def _header(source: IO[bytes], name: Path) -> boltdb.Header:
    header = boltdb.read_header(source.fileno())
    size = _size(source)
    if not size:
        raise _unreadable(f"{name} is empty", BAD_FILE_REMEDY)
    first_page = os.pread(source.fileno(), boltdb.PAGE_SIZES[0], 0)
    if header is None and not boltdb.is_database(first_page):
        raise _no_snapshot(name)
    if header is None and size < boltdb.PAGE_SIZES[0]:
        raise _truncated(name, f"the file has only {size} bytes")
    if header is None:
        raise ValueError("the database has no valid header")
    if size < header.size_bytes or 0 < size % header.page_bytes < DIGEST_BYTES:
        raise _truncated(name, f"the file has {size} of {header.size_bytes + DIGEST_BYTES} bytes")
    return header


def _size(source: IO[bytes]) -> int:
    return os.fstat(source.fileno()).st_size


@contextmanager
def _errors(name: Path) -> Iterator[None]:
    try:
        yield
    except EOFError as error:
        raise _truncated(name, "the gzip stream ends early") from error
    except (ValueError, gzip.BadGzipFile, zlib.error) as error:
        raise _unreadable(f"{name} is damaged: {error}", BAD_FILE_REMEDY) from error
    except OSError as error:
        remedy = f"check the path. {LIST_REMEDY}"
        raise _unreadable(f"cannot read {name}: {error.strerror}", remedy) from error


def _truncated(name: Path, detail: str) -> Refused:
    return _unreadable(f"{name} is truncated: {detail}", BAD_FILE_REMEDY)


def _require_database(unpacked: bytes, name: Path) -> None:
    if unpacked.startswith(tuple(copy_formats.FIRST_LINES)):
        raise _unreadable(
            f"{name} is an encrypted copy that was compressed afterwards",
            "unpack the file with `gunzip`, then restore the result with --key FILE",
        )
    if not boltdb.is_database(unpacked):
        raise _no_snapshot(name)


def _no_snapshot(name: Path) -> Refused:
    return _unreadable(
        f"{name} is not a snapshot of etcd",
        f"if the file is an archive, or is compressed in a format other than gzip,"
        f" unpack it first. {LIST_REMEDY}",
    )


def _unreadable(text: str, remedy: str) -> Refused:
    return Refused("snapshot-unreadable", text, remedy)
