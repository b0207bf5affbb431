"""Notices a write to the other server's database during the import, with a second dump.

The server's counters would be cheaper, but they lag, and miss sequences and TRUNCATE. Its
transaction IDs also advance with every other database. A dump has exactly what the import copies.

Invariant: both dumps come from the same programs, and are compared byte by byte, apart from the
random key with which pg_restore restricts psql.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from functools import partial
from typing import IO

from keel_postgresql.host import MB, Failure

from .dump import COPY, LAST_LINE, Dump

HEADING = re.compile(rb"-- (?:Data for )?Name: (.*); Type: (.*); Schema: (.*); Owner: ")
RANDOM = re.compile(rb"\\(un)?restrict \w+\n")
GROUPED = re.compile(rb"BLOB|LARGE OBJECT")
"""A database may have millions of large objects, each with a heading."""
SHOWN_PARTS = 10
HINT = "Hint: stop the applications that write there. For a rehearsal, import a dump."

Digests = Mapping[str, bytes]
"""A digest for each part of a dump, such as `table data public.orders`."""


def part_named(name: bytes, kind: bytes, schema: bytes) -> str:
    if GROUPED.match(kind) or GROUPED.match(name):
        return "large objects"
    whole = name if schema == b"-" else b"%b.%b" % (schema, name)
    return (b"%b %b" % (kind.lower(), whole)).decode(errors="replace")


def digests_in(stream: IO[bytes]) -> Digests:
    digest = frame = hashlib.sha256()
    parts = {"the dump's settings": frame}
    is_in_rows = False
    for line in iter(partial(stream.readline, MB), b""):
        if is_in_rows:
            is_in_rows = line != b"\\.\n"
        elif RANDOM.fullmatch(line):
            continue
        elif heading := HEADING.match(line):
            digest = parts.setdefault(part_named(*heading.groups()), hashlib.sha256())
        elif line.startswith(LAST_LINE):
            digest = frame
        else:
            is_in_rows = COPY.fullmatch(line) is not None
        digest.update(line)
    return {name: one.digest() for name, one in parts.items()}


def digests_of(dump: Dump) -> Digests:
    with dump.sql("--create") as stream:  # That option adds the database's own properties.
        return digests_in(stream)


def require_none(before: Digests, after: Digests) -> None:
    changed = [f"  {name}" for name in {**before, **after} if before.get(name) != after.get(name)]
    if changed:
        first = "The database on the other server has changed during the import:"
        raise Failure("\n".join([first, *changed[:SHOWN_PARTS], HINT]))
