"""Reads etcd's write-ahead log, and builds the record that commits the log's last entries.

etcd's tools can do neither. This module is pure.

The log ends at the first record that cannot be read. After a power cut, the last records may be
incomplete and still parse. So this module verifies their checksums. etcd verifies the older records
when it starts.

A log can have hundreds of megabytes, which may exceed the memory limit of keel's worker. So only
one record is in memory at a time.
"""

import io
import struct
from collections import deque
from collections.abc import Iterable, Iterator
from enum import IntEnum
from itertools import pairwise
from typing import BinaryIO

from msgspec import Struct

from keel.mesh.etcd.backup import protobuf

CHECKED_BYTES = 4 << 20
"""This is far more than etcd writes between two syncs. Python checks it in about a second."""
MAX_RECORD_BYTES = 32 << 20  # etcd accepts requests of 1.5 MB, and advises at most 10 MB
LAST_RECORDS = 10_000  # far more than etcd writes between two entries
_HEAD = struct.Struct("<Q")
_SECTOR = 512
_LENGTH = (1 << 56) - 1
_CASTAGNOLI = 0x82F63B78


class _Kind(IntEnum):
    METADATA = 1
    ENTRY = 2
    STATE = 3
    CRC = 4
    SNAPSHOT = 5


_CONF_CHANGE = 1
_ADD_VOTER, _REMOVE = 0, 1


class Position(Struct, frozen=True, order=True):
    """A position in the log. In Raft, the log with the highest last position has every committed
    entry that any survivor has."""

    term: int = 0
    index: int = 0


class RaftLog(Struct, kw_only=True):
    """The summary of a log.

    `state` is the last term and vote. `changes` has the configuration changes, by index, that are
    not yet applied to `voters`. `end` is the offset after the last record. `seed` is the checksum
    of that record, from which the next record's checksum continues. From the index `first` on, the
    log has no gap.
    """

    member: int = 0
    cluster: int = 0
    first: int = 0
    last: Position = Position()
    commit: int = 0
    terms: tuple[Position, ...] = ()  # the first entry of each term
    state: tuple[int, int] = (0, 0)
    voters: frozenset[int] = frozenset()
    changes: dict[int, tuple[int, int]] = {}
    end: int = 0
    seed: int = 0

    def position_of(self, index: int) -> Position:
        terms = (first.term for first in reversed(self.terms) if first.index <= index)
        return Position(next(terms, 0), index)


class _Record(Struct, frozen=True):
    kind: int
    checksum: int
    data: bytes
    fields: tuple[tuple[int, int | bytes], ...]
    end: int


def read(earlier: Iterable[BinaryIO], last: BinaryIO, *, before_copy: int | None = None) -> RaftLog:
    """Read a log's files in the order of their names. Only the last file may be incomplete.
    Raises ValueError for a record that etcd cannot have written.

    With `before_copy`, the log ends before the first database that a leader sent after that index.
    """
    log = RaftLog()

    def records() -> Iterator[_Record]:
        for file in earlier:
            yield from _records(file)
        yield from _until_torn(last, log.seed)

    for record in records():
        copy = _copy_in(log, record)
        if copy is not None and before_copy is not None and copy.index > before_copy:
            break
        _apply(log, record)
    for change, member in log.changes.values():
        if change == _ADD_VOTER:
            log.voters |= {member}
        elif change == _REMOVE:
            log.voters -= {member}
    log.changes = {}
    return log


def last_position(files: Iterable[BinaryIO]) -> Position:
    """Return the position at which etcd's next start ends the log. The files begin with the newest.

    Only the last records are parsed, because each start of etcd waits for this function. Raises
    ValueError for a record that etcd cannot have written.
    """
    snapshot = Position()  # A snapshot from the leader may follow the last entry.
    commit = 0
    for file in files:
        for frame_at in reversed(_last_frames(file)):
            if (record := _record(file, *frame_at)) is None:
                continue
            log = RaftLog()
            _apply(log, record)
            if record.kind == _Kind.ENTRY:
                is_copy = snapshot.index > log.last.index or snapshot.term > log.last.term
                return snapshot if is_copy else log.last
            commit = max(commit, log.commit)
            if log.last.index <= commit:  # etcd ignores a snapshot until a later record commits it.
                snapshot = max(snapshot, log.last)
    return snapshot


def commit_record(log: RaftLog) -> bytes:
    """The record to write at `log.end` to commit all entries. Empty if all are committed."""
    if log.commit >= log.last.index:
        return b""
    term, vote = log.state
    data = _number(1, term) + _number(2, vote) + _number(3, log.last.index)
    return frame(_Kind.STATE, checksum(log.seed, data), data)


def frame(kind: int, crc: int, data: bytes) -> bytes:
    """Encode a record as in the file: length, record, padding to eight bytes."""
    record = _number(1, kind) + _number(2, crc) + b"\x1a" + _varint(len(data)) + data
    padding = -len(record) % 8
    head = len(record) | ((0x80 | padding) << 56 if padding else 0)
    return _HEAD.pack(head) + record + bytes(padding)


def checksum(seed: int, data: bytes) -> int:
    """Compute the CRC-32C, continuing from the checksum of the previous record."""
    crc = seed ^ 0xFFFFFFFF
    for byte in data:
        crc = _TABLE[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def _apply(log: RaftLog, record: _Record) -> None:
    log.end, log.seed = record.end, record.checksum
    ints = {number: value for number, value in record.fields if isinstance(value, int)}
    blobs = {number: value for number, value in record.fields if isinstance(value, bytes)}
    match record.kind:
        case _Kind.METADATA:  # 1 node ID, 2 cluster ID
            log.member, log.cluster = ints.get(1, 0), ints.get(2, 0)
        case _Kind.STATE:  # 1 term, 2 vote, 3 commit
            log.state, log.commit = (ints.get(1, 0), ints.get(2, 0)), ints.get(3, 0)
        case _Kind.ENTRY:  # 1 type, 2 term, 3 index, 4 data (conf change: 2 type, 3 node ID)
            index = ints.get(3, 0)
            # a new leader may overwrite the entries from this index on
            log.changes = {at: change for at, change in log.changes.items() if at < index}
            if ints.get(1, 0) == _CONF_CHANGE:
                conf = dict(protobuf.fields(blobs.get(4, b"")))
                log.changes[index] = (int(conf.get(2, 0)), int(conf.get(3, 0)))
            if not log.first <= index <= log.last.index + 1 or not log.first:
                log.first = index
            _end_at(log, Position(ints.get(2, 0), index))
        case _Kind.SNAPSHOT:  # 1 index, 2 term, 3 conf state (1 voters)
            at = Position(ints.get(2, 0), ints.get(1, 0))
            if 3 in blobs:
                log.voters = frozenset(
                    int(id) for number, id in protobuf.fields(blobs[3]) if number == 1
                )
                log.changes = {i: change for i, change in log.changes.items() if i > at.index}
            if _copy_in(log, record):
                log.first = at.index
                _end_at(log, at)
        case _:
            pass


def _copy_in(log: RaftLog, record: _Record) -> Position | None:
    """Return the position of a snapshot that the leader sent. It continues no entry of the log."""
    if record.kind != _Kind.SNAPSHOT:
        return None
    ints = {number: value for number, value in record.fields if isinstance(value, int)}
    at = Position(ints.get(2, 0), ints.get(1, 0))
    conflicts = at.index > log.commit and at.index >= log.first and log.position_of(at.index) != at
    return at if at.index > log.last.index or conflicts else None


def _end_at(log: RaftLog, last: Position) -> None:
    if last.term != log.last.term or last.index <= log.last.index:
        log.terms = (*(first for first in log.terms if first.index < last.index), last)
    log.last = last


def _until_torn(file: BinaryIO, seed: int) -> Iterator[_Record]:
    checked_from = max((end for _, _, end in _frames(file)), default=0) - CHECKED_BYTES
    for record in _records(file):
        is_checked = record.kind != _Kind.CRC and record.end > checked_from
        if is_checked and checksum(seed, record.data) != record.checksum:
            return
        seed = record.checksum
        yield record


def _last_frames(file: BinaryIO) -> list[tuple[int, int, int]]:
    """Return the last frames before the first torn record, which etcd cuts off with all later ones.

    As in etcd, a record is torn only if one of its sectors was never written. That spares the
    checksums of nearly all records.
    """
    frames = list(deque(_frames(file), LAST_RECORDS))
    for number, (earlier, frame_at) in enumerate(pairwise(frames), 1):
        begin, _, end = frame_at
        if end > frames[-1][2] - CHECKED_BYTES and _has_empty_sector(file, begin, end):
            before, record = _record(file, *earlier), _record(file, *frame_at)
            if not (before and record) or checksum(before.checksum, record.data) != record.checksum:
                return frames[:number]
    return frames


def _has_empty_sector(file: BinaryIO, begin: int, end: int) -> bool:
    file.seek(begin)
    borders = (begin, *range(begin - begin % _SECTOR + _SECTOR, end, _SECTOR), end)
    return not all(any(file.read(last - first)) for first, last in pairwise(borders))


def _frames(file: BinaryIO) -> Iterator[tuple[int, int, int]]:
    """Yield each record's offset, length and padded end. Stops at a record that is empty or that
    extends beyond the file."""
    size = file.seek(0, io.SEEK_END)
    end = 0
    while end + _HEAD.size <= size:
        file.seek(end)
        (head,) = _HEAD.unpack(file.read(_HEAD.size))
        length = head & _LENGTH
        padding = (head >> 56) & 7 if head >> 63 else 0
        begin = end + _HEAD.size
        end = begin + length + padding
        if not length or end > size:
            return
        yield begin, length, end


def _records(file: BinaryIO) -> Iterator[_Record]:
    """Yield the records before the first one that cannot be read."""
    for frame_at in _frames(file):
        record = _record(file, *frame_at)
        if record is None:
            return
        yield record


def _record(file: BinaryIO, begin: int, length: int, end: int) -> _Record | None:
    """Return None if the record cannot be read."""
    if length > MAX_RECORD_BYTES:
        raise ValueError(f"a record of {length} bytes is too large")
    file.seek(begin)
    try:
        outer = dict(protobuf.fields(file.read(length)))
        data = outer.get(3, b"")
        if not isinstance(data, bytes):
            return None
        fields = tuple(protobuf.fields(data))
    except ValueError:
        return None
    return _Record(int(outer.get(1, 0)), int(outer.get(2, 0)), data, fields, end)


def _number(field: int, value: int) -> bytes:
    return bytes((field << 3,)) + _varint(value)


def _varint(value: int) -> bytes:
    encoded = bytearray()
    while value > 0x7F:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes((*encoded, value))


def _table_entry(crc: int) -> int:
    for _ in range(8):
        crc = (crc >> 1) ^ _CASTAGNOLI if crc & 1 else crc >> 1
    return crc


_TABLE = tuple(map(_table_entry, range(256)))
