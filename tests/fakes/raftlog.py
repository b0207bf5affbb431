"""Files of etcd's write-ahead log, record by record, as etcd 3.5 writes them."""

import io
from collections.abc import Iterable, Sequence

from keel.mesh.etcd.backup.raft_log import checksum, frame, read

Fields = Sequence[tuple[int, int | bytes]]

METADATA, ENTRY, STATE, SEED, SNAPSHOT = range(1, 6)
FILE_BYTES = 4096
"""Allocated ahead, as the real one's 64 MB are."""


def message(fields: Fields) -> bytes:
    """Encode a protobuf message."""
    raw = b""
    for number, value in fields:
        if isinstance(value, int):
            raw += _varint(number << 3) + _varint(value)
        else:
            raw += _varint(number << 3 | 2) + _varint(len(value)) + value
    return raw


def file_of(records: Iterable[tuple[int, bytes]], seed: int = 0) -> tuple[bytes, int]:
    """A log file that starts from the previous file's checksum, and its own final checksum."""
    raw = frame(SEED, seed, b"")
    for kind, data in records:
        seed = checksum(seed, data)
        raw += frame(kind, seed, data)
    return raw + bytes(max(0, FILE_BYTES - len(raw))), seed


def written(*, member: int, cluster: int, voters: Sequence[int], term: int, index: int) -> bytes:
    """The one file of a member whose last entry is not known to be committed.

    The committed entry is of term 1, because the members must agree on the term of such an entry.
    """
    listed = message([(1, one) for one in voters])
    records = [
        (METADATA, message([(1, member), (2, cluster)])),
        (SNAPSHOT, message([(1, 1), (2, 1), (3, listed)])),
        (ENTRY, message([(2, 1), (3, index - 1)])),
        (ENTRY, message([(2, term), (3, index)])),
        (STATE, message([(1, term), (2, member), (3, index - 1)])),
    ]
    return file_of(records)[0]


def with_copy(raw: bytes, *, voters: Sequence[int], term: int, index: int) -> bytes:
    """The file after the leader has sent its database of that index."""
    log = read((), io.BytesIO(raw))
    listed = message([(1, one) for one in voters])
    records = [
        (SNAPSHOT, message([(1, index), (2, term), (3, listed)])),
        (STATE, message([(1, term), (3, index)])),
    ]
    return raw[: log.end] + file_of(records, log.seed)[0]


def continued(raw: bytes, *, voters: Sequence[int], entries: Sequence[tuple[int, int]]) -> bytes:
    """The file with further entries, each a term and an index. All but the last are committed."""
    log, (term, index) = read((), io.BytesIO(raw)), entries[-1]
    records = [
        (SNAPSHOT, message([(1, 1), (2, 1), (3, message([(1, one) for one in voters]))])),
        *((ENTRY, message([(2, of), (3, at)])) for of, at in entries),
        (STATE, message([(1, term), (3, index - 1)])),
    ]
    return raw[: log.end] + file_of(records, log.seed)[0]


def _varint(value: int) -> bytes:
    raw = b""
    while value > 127:
        raw += bytes((value & 127 | 128,))
        value >>= 7
    return raw + bytes((value,))
