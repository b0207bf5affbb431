"""etcd's data while no cluster serves it: snapshot files, and copies of a member's data."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from datetime import datetime
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from keel.ports.etcd import KeyCount, KeyValue
from keel.values.types import Secret, WgKey


class SnapshotFiles(Protocol):
    """Files that may be too large for memory. A failure raises DiskTrouble, never OSError."""

    def size(self, path: Path) -> int: ...

    def full_size(self, path: Path) -> int | None:
        """The size that a database states in its first page, even if the rest is still missing."""

    def changed_at(self, path: Path) -> datetime: ...

    def head(self, path: Path, size: int) -> bytes:
        """The first bytes of a file that the operator named. It may be a symbolic link."""

    def sync(self, path: Path) -> None: ...

    def sync_and_verify(self, path: Path) -> bool:
        """Sync the file, and check that it ends with its own SHA-256, as etcd's snapshots do."""

    def read_through(self, path: Path, name: Path) -> Iterator[int]:
        """Parse a snapshot as a restore does, and yield the number of records so far. Raises
        Refused if a restore could not read the file. Messages call the file `name`."""

    def applied_index(self, path: Path) -> int:
        """The index of the last log entry in a database. Raises Refused for a bad file."""

    def link(self, source: Path, target: Path) -> None:
        """Create a hard link. The target must not exist."""

    def is_same_file(self, one: Path, other: Path) -> bool: ...

    def finish(self, path: Path) -> None:
        """Append the SHA-256 to a closed database, which makes the file a snapshot."""

    def encrypt(self, source: Path, target: Path, recipient: WgKey) -> None: ...

    def decrypt(self, source: Path, target: Path, private: Secret) -> bool:
        """Returns False if the file is for another key. Raises BadSignature if it is damaged."""

    def directory_program(self) -> tuple[str, ...]:
        """The command that copies snapshots to a directory, outside keel's sandbox."""


class Selection(Struct, frozen=True, kw_only=True):
    """The keys to read from a snapshot. The default is all keys, as etcd served them last."""

    prefixes: tuple[bytes, ...] = (b"",)
    before: int = 0
    """Ignore this revision and all later ones, unless it is 0."""
    with_deleted: bool = False
    """A deleted key keeps its last value, unless the lease of that value has ended."""
    max_bytes: int | None = None
    """Refuse the snapshot if the keys' names need more memory."""


class Write(Struct, frozen=True, kw_only=True):
    revision: int
    key: bytes
    is_deletion: bool


class SnapshotContent(Protocol):
    """The keys and leases of an open snapshot file."""

    verified: bool
    """False for a database without a checksum."""
    revision: int
    """The newest revision."""
    compacted: int
    """The oldest revision whose keys the history has completely."""

    def __len__(self) -> int:
        """The number of keys."""

    def __iter__(self) -> Iterator[KeyValue]:
        """Every key, in order."""

    def with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        """The keys that begin with `prefix`, in order. No other value is read."""

    def writes(self, prefix: bytes) -> Iterator[Write]:
        """The history of the keys that begin with `prefix`, the newest write first."""

    def keep_only(self, prefix: bytes) -> None:
        """Forget the keys that do not begin with `prefix`."""

    def lease_seconds(self, lease: int) -> int:
        """The TTL that the lease was granted with."""


OpenSnapshot = Callable[[Path, Path, Selection], AbstractContextManager[SnapshotContent]]
"""Opens a snapshot file, or refuses a bad one. Messages call the file by the second path."""


class PrivateEtcd(Protocol):
    """An etcd that runs alone, on a copy of a voter's data."""

    def count_keys(self) -> KeyCount: ...


OpenMember = Callable[[Path], AbstractContextManager[PrivateEtcd]]
"""Runs a private etcd on that data directory. On entry, etcd has applied the committed log to its
database. The database stays after the exit."""
