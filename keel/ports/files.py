"""Durable files, and locks between processes."""

from contextlib import AbstractContextManager
from pathlib import Path
from typing import BinaryIO, Protocol


class Files(Protocol):
    """A change survives a power cut once its call has returned. A failure raises DiskTrouble or
    StateCorrupt, never OSError. Only regular files are read."""

    @property
    def changes(self) -> int:
        """The number of writes, removals and renames that this process has made."""

    def read(self, path: Path, *, max_bytes: int = ...) -> bytes | None:
        """The content, or None if the file does not exist."""

    def reading(self, path: Path) -> AbstractContextManager[BinaryIO]:
        """Open a file that is too large for `read`."""

    def write(self, path: Path, data: bytes, *, mode: int = ..., owner: str | None = None) -> None:
        """Replace the file atomically. The directory must exist. The default mode is 0600."""

    def create(self, path: Path, data: bytes, *, mode: int = ...) -> bool:
        """Like `write`, but if the file exists, do nothing and return False."""

    def require_writable(self, path: Path) -> None:
        """Raise DiskTrouble if the path's directory accepts no new file. This changes nothing."""

    def require_mounted(self, directory: Path) -> None:
        """Raise Refused for a dangling link, and DiskTrouble if the directory's disk fails."""

    def sync(self, path: Path) -> None:
        """Make a file durable that another program has written."""

    def set_tree_owner(self, path: Path, owner: str) -> None:
        """Give a directory, if it exists, and all below it to a user. No link is followed."""

    def replace_end(self, path: Path, offset: int, data: bytes) -> None:
        """Write `data` at `offset`, and zeros after it. This is not atomic."""

    def read_shared(self, path: Path, *, max_bytes: int) -> bytes | None:
        """Like `read`, for a file that does not belong to keel. It may be a symbolic link."""

    def edit_shared(self, path: Path, old: bytes, new: bytes, *, spare: Path | None) -> bool:
        """Change such a file in place. If its content is not `old`, do nothing and return False.

        This is not atomic. `spare` has a copy of `old` for as long as the file may be incomplete.
        """

    def make_dir(self, path: Path, *, mode: int = ..., owner: str | None = None) -> None:
        """Create a directory with its parents, or set its mode and owner. The default is 0700."""

    def names(self, path: Path) -> tuple[str, ...]:
        """The sorted names in a directory. A missing directory has none."""

    def exists(self, path: Path) -> bool:
        """Whether the name exists, even as a dangling symbolic link."""

    def access(self, path: Path) -> tuple[int, str] | None:
        """The mode and the owner, or None if the path does not exist."""

    def link_target(self, path: Path) -> Path | None:
        """The path that a symbolic link names, or None if the path is not a link."""

    def owner_name(self, owner: str) -> str:
        """How `access` reports this owner, which is a user name or a numeric user ID."""

    def remove(self, path: Path) -> None:
        """Remove a file or a whole directory atomically, if it exists."""

    def rename(self, source: Path, target: Path) -> None:
        """Move a file or a directory. The target must not exist."""


class Locks(Protocol):
    """A lock is released when its process ends."""

    def hold(
        self, path: Path, *, what: str, wait_seconds: float = 0.0
    ) -> AbstractContextManager[None]:
        """Take the lock, or raise LockHeld after the wait. `what` names the lock in messages."""


def common_length(one: bytes, other: bytes) -> int:
    """Return the number of bytes before the first difference."""
    pairs = enumerate(zip(one, other, strict=False))
    return next((offset for offset, (a, b) in pairs if a != b), min(len(one), len(other)))
