"""Writes a small bbolt database as etcd has it, with one leaf page for each bucket."""

import json
from collections.abc import Sequence

from keel.system import boltdb

PAGE = 4096
Record = tuple[int, bytes, bytes | None, int]
"""A revision, a key, its value or None for a deletion, and its lease."""


def varint(value: int) -> bytes:
    value %= 1 << 64
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + varint(value >> 7)


def message(fields: dict[int, int | bytes]) -> bytes:
    return b"".join(
        varint(number << 3) + varint(value)
        if isinstance(value, int)
        else varint(number << 3 | 2) + varint(len(value)) + value
        for number, value in fields.items()
    )


def padded(raw: bytes) -> bytes:
    return raw + b" " * (-len(raw) % PAGE)


def leaf(entries: list[tuple[bytes, bytes]]) -> bytes:
    table, content = bytearray(), bytearray()
    for key, value in entries:
        position = len(entries) * boltdb.LEAF_ENTRY.size - len(table) + len(content)
        table += boltdb.LEAF_ENTRY.pack(0, position, len(key), len(value))
        content += key + value
    return boltdb.PAGE.pack(0, boltdb.LEAF, len(entries), 0) + table + content


def _json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def _member(member: int, *, is_learner: bool) -> bytes:
    mark = {"isLearner": True} if is_learner else {}
    return _json({"id": member, "peerURLs": ["https://[fd00::1]:2380"], **mark})


def with_applied(raw: bytes, index: int) -> bytes:
    """Return the database with another index, and nothing else changed."""
    at = raw.index(b"consistent_index") + len(b"consistent_index")
    return raw[:at] + index.to_bytes(8) + raw[at + 8 :]


def _revision(main: int, sub: int) -> bytes:
    return main.to_bytes(8) + b"_" + sub.to_bytes(8)


def _record(
    sub: int, main: int, key: bytes, value: bytes | None, lease: int
) -> tuple[bytes, bytes]:
    if value is None:
        return _revision(main, sub) + b"t", message({1: key})
    return _revision(main, sub), message({1: key, 3: main, 5: value, 6: lease})


def database(
    data: dict[bytes, bytes],
    leased: dict[bytes, int],
    leases: dict[int, int],
    rest: bytes = b"",
    *,
    bumped: bool = False,
    applied: int = 0,
    term: int = 0,
    is_learner: dict[int, bool] | None = None,
    raft_voters: Sequence[int] = (),
    history: Sequence[Record] | None = None,
    compacted: int = 0,
) -> bytes:
    """The pages are: two headers, the root, the keys, the leases, and `rest`. `bumped` adds the
    empty record that `etcdutl snapshot restore --bump-revision` leaves."""
    if history is None:
        history = [(applied, key, value, leased.get(key, 0)) for key, value in data.items()]
    records = [_record(2 * number, *one) for number, one in enumerate(history, 1)]
    if bumped:
        revision = history[len(history) // 2][0] if history else applied
        records.append((_revision(revision, len(history) // 2 * 2 + 1), b""))
        records.sort()
    granted = [
        (id.to_bytes(8, signed=True), message({1: id, 2: ttl})) for id, ttl in leases.items()
    ]
    keys = padded(leaf(records))
    first_pages = {b"key": 3, b"lease": 3 + len(keys) // PAGE}
    buckets = [(name, boltdb.BUCKET.pack(page, 0)) for name, page in first_pages.items()]
    numbers = [(b"consistent_index", applied.to_bytes(8)), (b"term", term.to_bytes(8))]
    if compacted:
        numbers.insert(1, (b"scheduledCompactRev", _revision(compacted, 0)))
    conf_state = _json({"voters": sorted(raft_voters), "auto_leave": False})
    meta = boltdb.BUCKET.pack(0, 0) + leaf([(b"confState", conf_state), *numbers])
    listed = [(b"%x" % id, _member(id, is_learner=one)) for id, one in (is_learner or {}).items()]
    members = boltdb.BUCKET.pack(0, 0) + leaf(sorted(listed))
    root = leaf([*buckets, (b"members", members), (b"meta", meta)])
    body = padded(root) + keys + padded(leaf(sorted(granted))) + padded(rest)
    pages = 2 + len(body) // PAGE
    header = boltdb.HEADER.pack(boltdb.MAGIC, boltdb.VERSION, PAGE, 0, 2, 0, 0, pages, 1)
    checksum = boltdb.CHECKSUM.pack(boltdb.checksum(header))
    return 2 * padded(bytes(boltdb.PAGE.size) + header + checksum) + body
