"""Reads a bbolt database, the file format of etcd's snapshots and of its member/snap/db.

The file is a B+ tree of pages. The first two pages are headers, and the newest valid header names
the root page. The root's entries are buckets, and each bucket is another tree.

Invariants:
* The file is only read.
* Any file is read in bounded time and memory. No page is visited twice, a bucket's entries together
  are no larger than the file, and one entry has at most MAX_ENTRY_BYTES.
* A file that violates the format raises ValueError. The error never quotes the file's content.
"""

import os
import struct
from collections.abc import Iterator
from itertools import islice

from msgspec import Struct

MAGIC = 0xED0CDAED
VERSION = 2
PAGE_SIZES = (4096, 8192, 16384, 32768, 65536)
MAX_ENTRY_BYTES = 64 << 20  # etcd recommends requests of at most 10 MB
BRANCH, LEAF = 1, 2

PAGE = struct.Struct("<QHHI")  # ID, kind, number of entries, number of further pages
HEADER = struct.Struct("<IIIIQQQQQ")
CHECKSUM = struct.Struct("<Q")
BRANCH_ENTRY = struct.Struct("<IIQ")  # the key's position and size, the child page
LEAF_ENTRY = struct.Struct("<IIII")  # flags, the key's position and size, the value's size
BUCKET = struct.Struct("<QQ")  # the root page (0: it follows inline), a sequence number


class Header(Struct, frozen=True, kw_only=True):
    transaction: int
    page_bytes: int
    root: int
    size_bytes: int
    """The size of the pages in use. A running etcd's file is larger."""


class Entry(Struct, frozen=True):
    """A key, and the position of its value in the file."""

    key: bytes
    offset: int
    size: int


def is_database(start: bytes) -> bool:
    """Whether a file that starts with these bytes has bbolt's magic number."""
    return start[PAGE.size :].startswith(MAGIC.to_bytes(4, "little"))


def read_header(descriptor: int) -> Header | None:
    """Return the newest valid header. A crash may have damaged one of the two headers."""
    headers = filter(None, (_header_at(descriptor, offset) for offset in (0, *PAGE_SIZES)))
    return max(headers, key=lambda header: header.transaction, default=None)


def _header_at(descriptor: int, offset: int) -> Header | None:
    raw = os.pread(descriptor, HEADER.size + CHECKSUM.size, offset + PAGE.size)
    body, stored = raw[: HEADER.size], raw[HEADER.size :]
    if stored != CHECKSUM.pack(checksum(body)):
        return None
    magic, version, page_bytes, _, root, _, _, pages, transaction = HEADER.unpack(body)
    if (magic, version) != (MAGIC, VERSION) or page_bytes not in PAGE_SIZES:
        return None
    if offset not in (0, page_bytes):
        return None
    size = pages * page_bytes
    return Header(transaction=transaction, page_bytes=page_bytes, root=root, size_bytes=size)


def checksum(raw: bytes) -> int:
    """Compute the 64-bit FNV-1a hash."""
    value = 0xCBF29CE484222325
    for byte in raw:
        value = (value ^ byte) * 0x100000001B3 % (1 << 64)
    return value


class Database(Struct, frozen=True):
    descriptor: int
    header: Header

    def bucket(self, name: bytes) -> Iterator[Entry]:
        """The bucket's entries, in the order of their keys."""
        return self._tree(self._root_of(name))

    def last_entries(self, name: bytes, limit: int | None) -> Iterator[Entry]:
        """The bucket's last entries, the last one first."""
        return islice(self._leaves(self._root_of(name), step=-1), limit)

    def _root_of(self, name: bytes) -> int:
        for entry in self._tree(self.header.root * self.header.page_bytes):
            if entry.key == name:
                root, _ = BUCKET.unpack(self.read(entry.offset, BUCKET.size))
                inline = entry.offset + BUCKET.size
                return root * self.header.page_bytes if root else inline
        raise ValueError(f"the bucket {name.decode()!r} is missing")

    def read(self, offset: int, size: int) -> bytes:
        if size > MAX_ENTRY_BYTES or offset + size > self.header.size_bytes:
            raise ValueError("an entry does not fit into the database")
        raw = os.pread(self.descriptor, size, offset)
        if len(raw) < size:
            raise ValueError("the file became shorter while it was read")
        return raw

    def _tree(self, root: int) -> Iterator[Entry]:
        previous = b""
        total = 0
        for entry in self._leaves(root):
            total += LEAF_ENTRY.size + len(entry.key) + entry.size
            if entry.key <= previous or total > self.header.size_bytes:
                raise ValueError("entries are out of order or overlap")
            previous = entry.key
            yield entry

    def _leaves(self, root: int, *, step: int = 1) -> Iterator[Entry]:
        pending = [root]
        seen = {root}
        while pending:
            offset = pending.pop()
            _, kind, count, _ = PAGE.unpack(self.read(offset, PAGE.size))
            table = self.read(offset + PAGE.size, count * LEAF_ENTRY.size)
            if kind == LEAF:
                for number, entry in list(enumerate(LEAF_ENTRY.iter_unpack(table)))[::step]:
                    _, position, key_size, value_size = entry
                    key_at = offset + PAGE.size + number * LEAF_ENTRY.size + position
                    yield Entry(self.read(key_at, key_size), key_at + key_size, value_size)
            elif kind == BRANCH:
                for _, _, page in list(BRANCH_ENTRY.iter_unpack(table))[::-step]:
                    child = page * self.header.page_bytes
                    if child in seen or child >= self.header.size_bytes:
                        raise ValueError("a page is referenced twice or does not exist")
                    seen.add(child)
                    pending.append(child)
            else:
                raise ValueError(f"the page at byte {offset} is invalid")
