"""Durable files, on the primitives of keel.system.disk.

(F1) A file is replaced whole: temporary file beside it with its final mode and owner, fsync,
     rename, fsync the directory. Whoever reads sees the old bytes or the new ones.
(F2) When a call has returned, what it did survives a power cut.
(F3) Temporary names carry the writer's pid, are never listed, and are swept once it is gone.
(F4) A symbolic link in the last component is never followed, reads are bounded, and only regular
     files are read.
"""

import errno
import itertools
import os
import re
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Literal

from keel.errors import DiskTrouble, StateCorrupt
from keel.system.disk import Disk

_TEMPORARY = re.compile(r"\..+\.(\d+)-\d+\.keel-tmp")
_DAMAGED = frozenset({errno.EIO, errno.EBADMSG, errno.EUCLEAN})
"""The errors by which a disk or a file system reports lost data."""
_serial = itertools.count(1)


class DurableFiles:
    """Raises DiskTrouble or StateCorrupt, never OSError."""

    def __init__(self, disk: Disk | None = None) -> None:
        self._disk = disk if disk is not None else Disk()
        self.changes = 0
        """Counts writes, removals and renames: a pass reads its state again once it has grown."""

    def read(self, path: Path, *, max_bytes: int = 1 << 20) -> bytes | None:
        """The bytes, or None when there is no such file (F4)."""
        try:
            return _read(path, max_bytes)
        except FileNotFoundError:
            return None
        except OSError as error:
            if error.errno == errno.ELOOP:
                raise StateCorrupt(path, "is a symbolic link") from error
            raise DiskTrouble(path, error.errno or errno.EIO) from error

    @contextmanager
    def reading(self, path: Path) -> Iterator[BinaryIO]:
        """Open a file that is too large for `read`, to be read in pieces (F4)."""
        with disk_errors(path), _open_regular(path, "rb") as file:
            yield file

    def replace_end(self, path: Path, offset: int, data: bytes) -> None:
        """Write `data` at `offset`, and zeros from there to the file's end. This is not atomic, so
        it is only for working copies that are too large for `write`."""
        with disk_errors(path), _open_regular(path, "r+b") as file:
            size = file.seek(0, os.SEEK_END)
            file.truncate(offset)
            file.seek(offset)
            file.write(data)
            file.truncate(max(size, file.tell()))
            os.fsync(file.fileno())

    def write(
        self, path: Path, data: bytes, *, mode: int = 0o600, owner: str | None = None
    ) -> None:
        """Replace atomically and durably; the directory must exist."""
        with disk_errors(path):
            temporary = self._write_temporary(path, data, mode=mode, owner=owner)
            try:
                self._disk.rename(temporary, path)
            except OSError:
                self._disk.unlink(temporary)
                raise
            self._disk.sync_dir(path.parent)

    def create(self, path: Path, data: bytes, *, mode: int = 0o600) -> bool:
        """As write, but only when there is no such file yet; False (nothing done) when there is."""
        with disk_errors(path):
            if os.path.lexists(path):
                return False
            temporary = self._write_temporary(path, data, mode=mode, owner=None)
            try:
                self._disk.link(temporary, path)
            except FileExistsError:
                return False
            finally:
                self._disk.unlink(temporary)
            self._disk.sync_dir(path.parent)
            return True

    def make_dir(self, path: Path, *, mode: int = 0o700, owner: str | None = None) -> None:
        """With parents of the same mode; a directory that is there gets this mode and owner."""
        with disk_errors(path):
            for missing in itertools.filterfalse(os.path.lexists, (*path.parents[::-1], path)):
                self._disk.mkdir(missing, mode=mode)
                self._disk.sync_dir(missing.parent)
            if owner is not None or stat.S_IMODE(path.lstat().st_mode) != mode:
                self._disk.set_access(path, mode=mode, owner=owner)
                self._disk.sync_dir(path)
            self._sweep(path)

    def names(self, path: Path) -> tuple[str, ...]:
        """Sorted names in a directory, without keel's own temporary files; () when absent."""
        with disk_errors(path):
            try:
                names = os.listdir(path)
            except FileNotFoundError:
                return ()
        return tuple(sorted(name for name in names if not _TEMPORARY.fullmatch(name)))

    def exists(self, path: Path) -> bool:
        return os.path.lexists(path)

    def access(self, path: Path) -> tuple[int, str] | None:
        """Mode and owner, None when absent. A link is followed only to a directory: a data disk."""
        with disk_errors(path):
            try:
                return self._disk.access(path)
            except FileNotFoundError:
                return None

    def remove(self, path: Path) -> None:
        """One file, or one directory tree; absent is fine. A tree goes in one step: it is renamed
        to a temporary name first."""
        with disk_errors(path):
            if not os.path.lexists(path):
                return
            self.changes += 1
            if path.is_symlink() or not path.is_dir():
                self._disk.unlink(path)
            else:
                doomed = _temporary_name(path)
                self._disk.rename(path, doomed)
                self._disk.sync_dir(path.parent)
                self._remove_tree(doomed)
            self._disk.sync_dir(path.parent)

    def rename(self, source: Path, target: Path) -> None:
        """Move a file or directory to a new name (target must not exist); both parents fsynced."""
        with disk_errors(target):
            if os.path.lexists(target):
                raise FileExistsError(errno.EEXIST, "exists")
            self.changes += 1
            self._disk.rename(source, target)
            # The new name first: a cut between the two leaves the thing under both, not under none.
            self._disk.sync_dir(target.parent)
            if source.parent != target.parent:
                self._disk.sync_dir(source.parent)

    def _write_temporary(self, path: Path, data: bytes, *, mode: int, owner: str | None) -> Path:
        self.changes += 1
        temporary = _temporary_name(path)
        try:
            self._disk.create(temporary, data, mode=mode, owner=owner)
            self._disk.sync_file(temporary)
        except OSError:
            if os.path.lexists(temporary):
                self._disk.unlink(temporary)
            raise
        return temporary

    def _sweep(self, path: Path) -> None:
        for name in sorted(os.listdir(path)):
            temporary = _TEMPORARY.fullmatch(name)
            if temporary and not _is_alive(int(temporary[1])):
                self._remove_tree(path / name)

    def _remove_tree(self, path: Path) -> None:
        if path.is_symlink() or not path.is_dir():
            self._disk.unlink(path)
            return
        for child in sorted(path.iterdir()):
            self._remove_tree(child)
        self._disk.rmdir(path)


@contextmanager
def disk_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise DiskTrouble(path, error.errno or errno.EIO) from error


def _temporary_name(path: Path) -> Path:
    return path.with_name(f".{path.name}.{os.getpid()}-{next(_serial)}.keel-tmp")


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass
    return True


@contextmanager
def _open_regular(path: Path, mode: Literal["rb", "r+b"]) -> Iterator[BinaryIO]:
    def opener(name: str, flags: int) -> int:
        return os.open(name, flags | os.O_NONBLOCK | os.O_NOFOLLOW)

    if not stat.S_ISREG(path.lstat().st_mode):
        raise StateCorrupt(path, "is not a regular file")
    with open(path, mode, opener=opener) as file:
        yield file


def _read(path: Path, max_bytes: int) -> bytes:
    data = b""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW)
    try:
        info = os.fstat(descriptor)
        if not stat.S_ISREG(info.st_mode):
            raise StateCorrupt(path, "is not a regular file")
        size = min(info.st_size, max_bytes) + 4096  # files in /proc claim to be empty
        while len(data) <= max_bytes and (part := os.read(descriptor, size)):
            data += part
    except OSError as error:
        if error.errno not in _DAMAGED:
            raise
        raise StateCorrupt(path, f"cannot be read: {os.strerror(error.errno).lower()}") from error
    finally:
        os.close(descriptor)
    if len(data) > max_bytes:
        raise StateCorrupt(path, f"is larger than the {max_bytes} bytes allowed here")
    return data
