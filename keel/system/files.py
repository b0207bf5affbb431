"""Reads and writes files durably, with the operations of keel.system.disk.

Invariants:
* (F1) A file is replaced as a whole, so a reader sees either the old or the new content. The order
  is: write a temporary file beside it with the final mode and owner, sync that file, rename it, and
  sync the directory. `replace_end` and `edit_shared` are the exceptions.
* Once a call has returned, its change survives a power cut.
* (F2) The name of a temporary file contains the writer's process ID. `names` never lists such a
  file, and `make_dir` removes the file once that process has exited.
* (F3) Only regular files are read, and never through a symbolic link in the last path component.
  `read` has a size limit. Only `read_shared` and `edit_shared` follow a link.
* (F4) `edit_shared` writes nothing before the first byte that differs. The order is: check that the
  file is writable, write the spare copy, write the rest of the new content with blanks up to the
  old size, sync, cut off the blanks, sync, and remove the copy. A failed write is undone.
* A directory may be a symbolic link, as to a data disk. Its target is never created, because that
  disk may not be mounted.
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

from keel.ports.files import common_length
from keel.results.errors import DiskTrouble, Refused, StateCorrupt
from keel.system.disk import Disk, owner_name

_TEMPORARY = re.compile(r"\..+\.(\d+)-\d+\.keel-tmp")
_DAMAGED = frozenset({errno.EIO, errno.EBADMSG, errno.EUCLEAN})
"""The errors by which a disk or a file system reports lost data."""
_serial = itertools.count(1)


class DurableFiles:
    """A failure raises DiskTrouble or StateCorrupt, never OSError."""

    def __init__(self, disk: Disk | None = None) -> None:
        self._disk = disk if disk is not None else Disk()
        self.changes = 0
        """Counts writes, removals and renames. A pass reloads its state when the count grows."""

    def read(self, path: Path, *, max_bytes: int = 1 << 20) -> bytes | None:
        """Return the content, or None if the file does not exist (F3)."""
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
        """Open a file that is too large for `read`, to be read in pieces (F3)."""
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

    def read_shared(self, path: Path, *, max_bytes: int) -> bytes | None:
        with disk_errors(path):
            try:
                return _read(path, max_bytes, follow=True)
            except FileNotFoundError:
                return None

    def edit_shared(self, path: Path, old: bytes, new: bytes, *, spare: Path | None) -> bool:
        """Change the file in place, unless another program has changed it (F4)."""
        target = Path(os.path.realpath(path))
        with disk_errors(path):
            self._disk.write_at(target, 0, b"")
        if spare is not None:
            self.write(spare, old)
        try:
            with disk_errors(path):
                is_unchanged = self._has_content(target, old)
                if is_unchanged:
                    self._overwrite(target, old, new)
        except DiskTrouble:
            if spare is not None and self._has_content(target, old):
                self.remove(spare)
            raise
        if spare is not None:
            self.remove(spare)
        return is_unchanged

    def _has_content(self, path: Path, content: bytes) -> bool:
        with disk_errors(path), _open_regular(path, "rb") as file:
            return file.read(len(content) + 1) == content

    def _overwrite(self, path: Path, old: bytes, new: bytes) -> None:
        offset = common_length(old, new)
        if offset < len(new):
            try:
                self._disk.write_at(path, offset, new.ljust(len(old))[offset:])
                self._disk.sync_file(path)
            except OSError:
                self._disk.truncate(path, len(old))
                self._disk.write_at(path, offset, old[offset:])
                self._disk.sync_file(path)
                raise
        # If another program has appended a line during the sync, the blanks stay.
        if len(new) < len(old) == path.stat().st_size:
            self._disk.truncate(path, len(new))
            self._disk.sync_file(path)

    def write(
        self, path: Path, data: bytes, *, mode: int = 0o600, owner: str | None = None
    ) -> None:
        """Replace the file atomically and durably (F1). The directory must exist."""
        with disk_errors(path):
            temporary = self._write_temporary(path, data, mode=mode, owner=owner)
            try:
                self._disk.rename(temporary, path)
            except OSError:
                self._disk.unlink(temporary)
                raise
            self._disk.sync_dir(path.parent)

    def create(self, path: Path, data: bytes, *, mode: int = 0o600) -> bool:
        """Create the file with a hard link, which fails if another process created it first."""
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

    def require_writable(self, path: Path) -> None:
        with disk_errors(path):
            self._disk.try_write(path.parent)

    def require_mounted(self, directory: Path) -> None:
        with disk_errors(directory):
            try:
                directory.stat()
            except FileNotFoundError as error:
                if directory.is_symlink():
                    raise Refused(
                        "disk-not-mounted",
                        f"{directory} is a dangling link to {os.path.realpath(directory)}",
                        "mount the disk that has that directory, then run `keel spec apply`. If the"
                        " disk is lost, see disk-unusable in docs/trouble.md",
                    ) from error

    def sync(self, path: Path) -> None:
        with disk_errors(path):
            self._disk.sync_file(path)
            self._disk.sync_dir(path.parent)

    def set_tree_owner(self, path: Path, owner: str) -> None:
        with disk_errors(path):
            if path.is_dir():
                self._disk.set_tree_owner(path, owner)

    def make_dir(self, path: Path, *, mode: int = 0o700, owner: str | None = None) -> None:
        """Create the directory and its missing parents with this mode. An existing directory gets
        this mode and owner. Abandoned temporary files are removed (F2)."""
        with disk_errors(path):
            for missing in itertools.filterfalse(os.path.lexists, (*path.parents[::-1], path)):
                self._disk.mkdir(missing, mode=mode)
                self._disk.sync_dir(missing.parent)
            if owner is not None or stat.S_IMODE(path.stat().st_mode) != mode:
                self._disk.set_access(path, mode=mode, owner=owner)
                self._disk.sync_dir(path)
            self._sweep(path)

    def names(self, path: Path) -> tuple[str, ...]:
        """Return the sorted names in a directory, without keel's temporary files (F2)."""
        with disk_errors(path):
            try:
                names = os.listdir(path)
            except FileNotFoundError:
                return ()
        return tuple(sorted(name for name in names if not _TEMPORARY.fullmatch(name)))

    def exists(self, path: Path) -> bool:
        return os.path.lexists(path)

    def access(self, path: Path) -> tuple[int, str] | None:
        """Return the mode and the owner. A symbolic link is followed only to a directory, because
        that directory may be on a data disk."""
        with disk_errors(path):
            try:
                return self._disk.access(path)
            except FileNotFoundError:
                return None

    def link_target(self, path: Path) -> Path | None:
        with disk_errors(path):
            return path.parent / path.readlink() if path.is_symlink() else None

    def owner_name(self, owner: str) -> str:
        return owner_name(owner)

    def remove(self, path: Path) -> None:
        """Remove a file or a directory tree, if it exists. A tree is first renamed to a temporary
        name, so that it disappears in one step."""
        with disk_errors(path):
            if not os.path.lexists(path):
                return
            self.changes += 1
            if path.is_symlink() or not path.is_dir():
                self._disk.unlink(path)
            else:
                temporary = _temporary_name(path)
                self._disk.rename(path, temporary)
                self._disk.sync_dir(path.parent)
                self._remove_tree(temporary)
            self._disk.sync_dir(path.parent)

    def rename(self, source: Path, target: Path) -> None:
        """Move a file or a directory, and sync both parents. The target must not exist."""
        with disk_errors(target):
            if os.path.lexists(target):
                raise FileExistsError(errno.EEXIST, "exists")
            self.changes += 1
            self._disk.rename(source, target)
            # Sync the new name first. A power cut in between then leaves both names, never neither.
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


def _read(path: Path, max_bytes: int, *, follow: bool = False) -> bytes:
    data = b""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | (0 if follow else os.O_NOFOLLOW))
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
        raise StateCorrupt(path, f"is larger than the limit of {max_bytes} bytes")
    return data
