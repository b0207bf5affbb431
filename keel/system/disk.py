"""The single disk operations that keel.system.files uses. A power cut can occur between any two.

A file's content is durable after `sync_file`, and its name after `sync_dir`. Tests record the
operations, and replay every prefix of them on a disk that loses all unsynced data.
"""

import errno
import os
import pwd
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


class Disk:
    """Raises the kernel's OSError. An unknown user name raises FileNotFoundError."""

    def create(self, path: Path, data: bytes, *, mode: int, owner: str | None) -> None:
        """Create a file. Raises FileExistsError if the name exists."""
        with open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as descriptor:
            _set_access(descriptor, mode, owner)
            while data:
                data = data[os.write(descriptor, data) :]

    def try_write(self, directory: Path) -> None:
        """Write to a file without a name, which leaves nothing behind."""
        import tempfile  # Seldom needed, and slow to import.

        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            file.write(b"keel")

    def sync_file(self, path: Path) -> None:
        with open_descriptor(path, os.O_RDONLY) as descriptor:
            os.fsync(descriptor)

    def write_at(self, path: Path, offset: int, data: bytes) -> None:
        """Overwrite or extend an existing file."""
        with open_descriptor(path, os.O_WRONLY) as descriptor:
            os.lseek(descriptor, offset, os.SEEK_SET)
            while data:
                data = data[os.write(descriptor, data) :]

    def truncate(self, path: Path, size: int) -> None:
        with open_descriptor(path, os.O_WRONLY) as descriptor:
            os.ftruncate(descriptor, size)

    def link(self, source: Path, target: Path) -> None:
        """Create a hard link. Raises FileExistsError if the target exists."""
        os.link(source, target, follow_symlinks=False)

    def rename(self, source: Path, target: Path) -> None:
        os.rename(source, target)

    def unlink(self, path: Path) -> None:
        os.unlink(path)

    def mkdir(self, path: Path, *, mode: int) -> None:
        os.mkdir(path, mode)
        if mode & (stat.S_IRWXG | stat.S_IRWXO):  # A strict umask has removed these bits.
            with open_descriptor(path, os.O_RDONLY | os.O_DIRECTORY) as descriptor:
                os.fchmod(descriptor, mode)

    def rmdir(self, path: Path) -> None:
        os.rmdir(path)

    def set_access(self, path: Path, *, mode: int, owner: str | None) -> None:
        """Set a directory's mode and owner. If `owner` is None, the owner does not change."""
        with open_descriptor(_follow_own_link(path), os.O_RDONLY | os.O_DIRECTORY) as descriptor:
            _set_access(descriptor, mode, owner)

    def set_tree_owner(self, path: Path, owner: str) -> None:
        """Walk by descriptors, because the owner could replace a directory with a link."""
        user = _user(owner)
        for _, _, files, directory in os.fwalk(path):
            for name in (".", *files):
                with suppress(FileNotFoundError):  # The owner has just deleted the file.
                    if os.lstat(name, dir_fd=directory).st_uid != user.pw_uid:
                        ids = user.pw_uid, user.pw_gid
                        os.chown(name, *ids, dir_fd=directory, follow_symlinks=False)
                        os.fsync(directory)

    def access(self, path: Path) -> tuple[int, str]:
        """Return the mode and the owner's name. A symbolic link is followed only to a directory."""
        info = path.stat() if path.is_dir() else path.lstat()
        return stat.S_IMODE(info.st_mode), owner_name(str(info.st_uid))

    def sync_dir(self, path: Path) -> None:
        with open_descriptor(
            Path(os.path.realpath(path)), os.O_RDONLY | os.O_DIRECTORY
        ) as descriptor:
            os.fsync(descriptor)


@contextmanager
def open_descriptor(path: Path, flags: int) -> Iterator[int]:
    """Open the path, unless it is a symbolic link. A new file gets mode 0600."""
    descriptor = os.open(path, flags | os.O_NOFOLLOW, 0o600)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _follow_own_link(path: Path) -> Path:
    """Resolve a link only in a directory that no other user can change, such as /var/lib.

    Otherwise that user could make keel change the owner of any directory.
    """
    parent = path.parent.stat()
    is_own = parent.st_uid == os.geteuid() and not parent.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    return Path(os.path.realpath(path)) if is_own else path


def owner_name(owner: str) -> str:
    """Return the name of a numeric user ID that has an account. Other owners stay as they are."""
    try:
        return pwd.getpwuid(int(owner)).pw_name if owner.isdecimal() else owner
    except KeyError:
        return owner


def _user(name: str) -> pwd.struct_passwd:
    try:
        return pwd.getpwnam(name)
    except KeyError as error:
        raise FileNotFoundError(errno.ENOENT, f"the user {name} does not exist") from error


def _set_access(descriptor: int, mode: int, owner: str | None) -> None:
    if owner is not None and owner.isdecimal():  # A container's user needs no account.
        os.fchown(descriptor, int(owner), -1)
    elif owner is not None:
        user = _user(owner)
        os.fchown(descriptor, user.pw_uid, user.pw_gid)
    os.fchmod(descriptor, mode)
