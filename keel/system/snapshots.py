"""Verifies, encrypts and decrypts snapshot files. It reads in pieces, so any file size works.

keel.ports.snapshots describes the methods that have no docstring here. Some imports are made
inside the methods, so that commands which need no snapshot start faster.
"""

import hashlib
import os
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import BinaryIO, TypeVar

from keel.results.errors import DiskTrouble
from keel.system import disk, files
from keel.values.types import Secret, WgKey

T = TypeVar("T")
PIECE = 1 << 20
DIGEST_BYTES = hashlib.sha256().digest_size
BLOCK_BYTES = 512  # a bbolt file consists of whole blocks, and the digest follows the last block


class SnapshotDisk:
    """A disk failure raises DiskTrouble, never OSError."""

    def sync_and_verify(self, path: Path) -> bool:
        """Sync the file, and check that it ends with its own SHA-256, as etcd's snapshots do."""
        with files.disk_errors(path), disk.open_descriptor(path, os.O_RDONLY) as descriptor:
            os.fsync(descriptor)
            size = os.fstat(descriptor).st_size
            left = size - DIGEST_BYTES
            if left <= 0 or size % BLOCK_BYTES != DIGEST_BYTES:
                return False
            digest = hashlib.sha256()
            while left and (piece := os.read(descriptor, min(PIECE, left))):
                digest.update(piece)
                left -= len(piece)
            return os.read(descriptor, DIGEST_BYTES) == digest.digest()

    def read_through(self, path: Path, name: Path) -> Iterator[int]:
        from keel.system import snapshot_file  # slow to import

        return snapshot_file.read_through(path, name)

    def applied_index(self, path: Path) -> int:
        from keel.system import snapshot_file  # slow to import

        return snapshot_file.applied_index(path)

    def link(self, source: Path, target: Path) -> None:
        with files.disk_errors(target):
            os.link(source, target, follow_symlinks=False)

    def is_same_file(self, one: Path, other: Path) -> bool:
        with files.disk_errors(one):
            return os.path.samestat(one.lstat(), other.lstat())

    def finish(self, path: Path) -> None:
        """Append the SHA-256 to a closed database, which makes the file a snapshot."""
        with files.disk_errors(path), path.open("r+b") as file:
            digest = hashlib.file_digest(file, hashlib.sha256)
            file.write(digest.digest())
            file.flush()
            os.fsync(file.fileno())

    def encrypt(self, source: Path, target: Path, recipient: WgKey) -> None:
        from keel.system import sealing  # slow to import

        self._convert(source, target, lambda plain, out: sealing.encrypt(plain, out, recipient))

    def decrypt(self, source: Path, target: Path, private: Secret) -> bool:
        """Returns False if the file is for another key. Raises BadSignature if it is damaged."""
        from keel.system import sealing  # slow to import

        return self._convert(source, target, partial(sealing.decrypt, private=private))

    def head(self, path: Path, size: int) -> bytes:
        """Read the first bytes. A symbolic link is followed, as the operator named the file."""
        with files.disk_errors(path), path.open("rb") as file:
            return file.read(size)

    def sync(self, path: Path) -> None:
        with files.disk_errors(path):
            disk.Disk().sync_file(path)

    def _convert(self, source: Path, target: Path, convert: Callable[[BinaryIO, BinaryIO], T]) -> T:
        """Create `target` from `source` and sync it. After any failure, remove `target`."""
        with files.disk_errors(target):
            descriptor = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            with os.fdopen(descriptor, "wb") as out, source.open("rb") as original:
                result = convert(original, out)
                out.flush()
                os.fsync(out.fileno())
        except BaseException as error:
            target.unlink()
            if isinstance(error, OSError):
                raise DiskTrouble(Path(error.filename or target), error.errno or 0) from error
            raise
        return result

    def directory_program(self) -> tuple[str, ...]:
        """The command that runs keel.system.copy_directory with the running interpreter."""
        code = 'from keel.__main__ import guarded; guarded("keel.system.copy_directory")'
        # The packaged keel runs with -IS and sets sys.path itself, to use only Debian's libraries.
        if sys.flags.no_site:
            return (sys.executable, "-IS", "-c", f"import sys; sys.path = {sys.path!r}; {code}")
        return (sys.executable, "-P", "-c", code)

    def full_size(self, path: Path) -> int | None:
        from keel.system import boltdb  # slow to import

        with files.disk_errors(path), disk.open_descriptor(path, os.O_RDONLY) as descriptor:
            header = boltdb.read_header(descriptor)
        return header.size_bytes if header else None

    def changed_at(self, path: Path) -> datetime:
        with files.disk_errors(path):
            return datetime.fromtimestamp(path.lstat().st_mtime, UTC)

    def size(self, path: Path) -> int:
        with files.disk_errors(path):
            return path.lstat().st_size
