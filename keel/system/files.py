"""Durable files, on the primitives of keel.system.disk.

(F1) A file is replaced whole: temporary file beside it with its final mode and owner, fsync,
     rename, fsync the directory. Whoever reads sees the old bytes or the new ones.
(F2) When a call has returned, what it did survives a power cut.
(F3) Temporary names carry the writer's pid, are never listed, and are swept once it is gone.
(F4) A symbolic link in the last component is never followed, reads are bounded, and only regular
     files are read.
"""

from __future__ import annotations

import errno
import itertools
import os
import re
import stat
from pathlib import Path
from typing import TYPE_CHECKING

from keel.errors import DiskTrouble, StateCorrupt
from keel.system.disk import NO_FOLLOW, Disk

if TYPE_CHECKING:
    from keel.ports import Access

_TEMPORARY = re.compile(r"\..+\.(\d+)-\d+\.keel-tmp")
_DAMAGED = frozenset({errno.EIO, errno.EBADMSG, errno.EUCLEAN})
"""How a disk or its file system says that these bytes are lost."""
_serial = itertools.count(1)


class DurableFiles:
    """State on disk. OSError never leaves it, DiskTrouble and StateCorrupt do."""

    def __init__(self, disk: Disk | None = None) -> None:
        self._disk = disk if disk is not None else Disk()
        self.changes = 0
        """Counts writes, removals and renames: a pass reads its state again once it has grown."""

    def read(self, path: Path, *, max_bytes: int = 1 << 20) -> bytes | None:
        """The bytes, or None when there is no such file; StateCorrupt when larger. Follows no
        symbolic link in the last component."""
        with Trouble(path):
            try:
                descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | NO_FOLLOW)
            except FileNotFoundError:
                return None
            except OSError as error:
                if error.errno == errno.ELOOP:
                    raise StateCorrupt(path, "is a symbolic link") from error
                raise
            try:
                found = os.fstat(descriptor)
                if not stat.S_ISREG(found.st_mode):
                    raise StateCorrupt(path, "is not a regular file")
                data = _read_all(descriptor, max_bytes + 1, likely=found.st_size)
            except OSError as error:
                if error.errno not in _DAMAGED:
                    raise
                problem = os.strerror(error.errno).lower()
                raise StateCorrupt(path, f"cannot be read: {problem}") from error
            finally:
                os.close(descriptor)
        if len(data) > max_bytes:
            raise StateCorrupt(path, f"is larger than the {max_bytes} bytes allowed here")
        return data

    def write(
        self, path: Path, data: bytes, *, mode: int = 0o600, owner: str | None = None
    ) -> None:
        """Replace atomically and durably; the directory must exist."""
        with Trouble(path):
            temporary = self._temporary(path, data, mode=mode, owner=owner)
            try:
                self._disk.rename(temporary, path)
            except OSError:
                self._disk.unlink(temporary)
                raise
            self._disk.sync_dir(path.parent)

    def create(self, path: Path, data: bytes, *, mode: int = 0o600) -> bool:
        """As write, but only when there is no such file yet; False (nothing done) when there is."""
        with Trouble(path):
            if os.path.lexists(path):
                return False
            temporary = self._temporary(path, data, mode=mode, owner=None)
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
        with Trouble(path):
            for missing in _missing(path):
                self._disk.mkdir(missing, mode=mode)
                self._disk.sync_dir(missing.parent)
            if owner is not None or stat.S_IMODE(path.lstat().st_mode) != mode:
                self._disk.set_access(path, mode=mode, owner=owner)
                self._disk.sync_dir(path)
            self._sweep(path)

    def names(self, path: Path) -> tuple[str, ...]:
        """Sorted names in a directory, without keel's own temporary files; () when absent."""
        with Trouble(path):
            try:
                found = os.listdir(path)
            except FileNotFoundError:
                return ()
        return tuple(sorted(name for name in found if not _TEMPORARY.fullmatch(name)))

    def exists(self, path: Path) -> bool:
        with Trouble(path):
            return os.path.lexists(path)

    def access(self, path: Path) -> Access | None:
        """Of a directory also behind a link, as on a data disk; else no link is followed. None when
        there is no such name."""
        with Trouble(path):
            try:
                mode, owner = self._disk.access(path)
            except FileNotFoundError:
                return None
        from keel.ports import Access  # here: a bootstrap waits for its guard, which asks no mode

        return Access(mode=mode, owner=owner)

    def remove(self, path: Path) -> None:
        """One file, or one directory tree; absent is fine. A tree goes in one step: it is renamed
        to a temporary name first."""
        with Trouble(path):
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
        with Trouble(target):
            if os.path.lexists(target):
                raise FileExistsError(errno.EEXIST, "exists")
            self.changes += 1
            self._disk.rename(source, target)
            # The new name first: a cut between the two leaves the thing under both, not under none.
            self._disk.sync_dir(target.parent)
            if source.parent != target.parent:
                self._disk.sync_dir(source.parent)

    def _temporary(self, path: Path, data: bytes, *, mode: int, owner: str | None) -> Path:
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
            found = _TEMPORARY.fullmatch(name)
            if found is None or _is_alive(int(found[1])):
                continue
            left = path / name
            if left.is_dir() and not left.is_symlink():
                self._remove_tree(left)
            else:
                self._disk.unlink(left)

    def _remove_tree(self, path: Path) -> None:
        for entry in sorted(os.scandir(path), key=lambda item: item.name):
            child = Path(entry.path)
            if entry.is_dir(follow_symlinks=False):
                self._remove_tree(child)
            else:
                self._disk.unlink(child)
        self._disk.rmdir(path)


class Trouble:
    """An OSError becomes a DiskTrouble. Not a generator, which costs more than a small read."""

    __slots__ = ("_path",)

    def __init__(self, path: Path) -> None:
        self._path = path

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, OSError):
            raise DiskTrouble(self._path, error.errno or errno.EIO) from error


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


def _missing(path: Path) -> list[Path]:
    """The directories to make, outermost first."""
    chain = [path, *path.parents]
    missing = list(itertools.takewhile(lambda each: not os.path.lexists(each), chain))
    return missing[::-1]


def _read_all(descriptor: int, limit: int, *, likely: int) -> bytes:
    """Up to `limit` bytes. Asking for one more than there are likely to be tells the end at once,
    and costs no buffer of the size of the limit; in /proc the likely size is 0 and says nothing."""
    asked = min(limit, likely + 1) if likely else limit
    data = part = os.read(descriptor, asked)
    while part and len(data) < limit and not (likely and len(part) < asked):
        asked = limit - len(data)
        part = os.read(descriptor, asked)
        data += part
    return data
