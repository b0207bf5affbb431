"""Reads how far etcd's data goes, without etcd and without reading all of the data.

The files are only read, and no lock is taken, because an etcd without a leader may have them open.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO

import msgspec
from msgspec import Struct

from keel.mesh.etcd.backup import raft_log
from keel.ports import Files
from keel.ports.local_etcd import DataProgress
from keel.system import boltdb

INDEX_BYTES = 8


class StoredMember(Struct, frozen=True, rename="camel"):
    """An entry of the bucket `members`."""

    id: int
    is_learner: bool = False


def read(files: Files, member_id: int, logs: Sequence[Path], database: Path) -> DataProgress | None:
    """`logs` are the log's files, the oldest first. Returns None if the log is damaged."""

    def newest_first() -> Iterator[BinaryIO]:
        for path in reversed(logs):
            with files.reading(path) as file:
                yield file

    try:
        end = raft_log.last_index(newest_first())
    except ValueError:
        return None
    applied, voters = _read_database(files, database)
    return DataProgress(member_id=member_id, end=end, applied=applied, voters=voters)


def _read_database(files: Files, path: Path) -> tuple[int, tuple[int, ...]]:
    """Return the applied index and the voters. A missing or damaged database proves no commit."""
    if not files.exists(path):
        return 0, ()
    with files.reading(path) as file:
        header = boltdb.read_header(file.fileno())
        if header is None:
            return 0, ()
        database = boltdb.Database(file.fileno(), header)
        try:
            return applied_index(database), tuple(_voters(database))
        except (ValueError, msgspec.DecodeError):
            return 0, ()


def applied_index(database: boltdb.Database) -> int:
    """Return the index of the last log entry that is in the database, or 0 if there is none."""
    for entry in database.bucket(b"meta"):
        if entry.key == b"consistent_index":
            return int.from_bytes(database.read(entry.offset, INDEX_BYTES))
    return 0


def _voters(database: boltdb.Database) -> Iterator[int]:
    for entry in database.bucket(b"members"):
        member = msgspec.json.decode(database.read(entry.offset, entry.size), type=StoredMember)
        if not member.is_learner:
            yield member.id
