"""Reads a dump of one database, in any of pg_dump's formats.

Invariant: a dump is read to its end before any of it runs. A dump that is incomplete, or that
connects to another database, is refused.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from pathlib import Path
from typing import IO

from keel_postgresql.host import MB, Failure, Host

from . import programs

NAME = r'(?:"(?:[^"]|"")+"|\w+)'
"""An identifier, as pg_dump writes it."""
WITH_SCHEMA = re.compile(rf"{NAME}\.{NAME}".encode())
COPY = re.compile(rf"COPY ({NAME}(?:\.{NAME})?) .*FROM stdin;\r?\n".encode())
ENCODING = re.compile(rb"SET client_encoding = '(\w+)';")
WRITER = re.compile(rb"-- Dumped by pg_dump version (\d+)")
PUBLIC_RIGHTS = re.compile(
    rb'(GRANT|REVOKE) .* ON SCHEMA "?public"? (TO|FROM) PUBLIC\b', re.IGNORECASE
)
OTHER_DATABASE = re.compile(rb"\\c(onnect)? |DROP DATABASE |-- PostgreSQL database cluster dump")
ARCHIVES = (b"PGDMP", b"toc.dat\0")
LAST_LINE = b"-- PostgreSQL database dump complete"
DUMP_AGAIN = "Hint: make the dump with `pg_dump --format custom --file FILE DATABASE`."
RESTORE = ("pg_restore", "--no-tablespaces", "--no-subscriptions")


@dataclass
class Contents:
    encoding: str = "UTF8"
    rows: dict[bytes, int] = field(default_factory=dict)
    """The number of rows for each table's name, which is in the dump's encoding."""
    is_complete: bool = False
    names_databases: bool = False
    creates_public_schema: bool = False
    has_public_rights: bool = False
    """Whether the dump says what all users may do in the schema public."""
    writer: int | None = None
    """The major version of pg_dump. One that does not name itself always writes those rights."""


def unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


def beginnings(stream: IO[bytes]) -> Iterator[bytes]:
    """Yield at most the first megabyte of each line. A row may have a gigabyte."""
    is_new_line = True
    for piece in iter(partial(stream.readline, MB), b""):
        if is_new_line:
            yield piece
        is_new_line = piece.endswith(b"\n")


def scan(lines: Iterable[bytes]) -> Contents:
    """Count the rows in the SQL of a dump."""
    found, table = Contents(), b""
    for line in lines:
        if table and line not in (b"\\.\n", b"\\.\r\n"):
            found.rows[table] += 1
        elif table:
            table = b""
        elif copy := COPY.fullmatch(line):
            table = copy[1]
            found.rows.setdefault(table, 0)
        elif encoding := ENCODING.match(line):
            found.encoding = encoding[1].decode()
        elif line.startswith(LAST_LINE):
            found.is_complete = True
        elif line.startswith((b"CREATE SCHEMA public;", b'CREATE SCHEMA "public";')):
            found.creates_public_schema = True
        elif PUBLIC_RIGHTS.match(line):
            found.has_public_rights = True
        elif writer := WRITER.match(line):
            found.writer = int(writer[1])
        elif OTHER_DATABASE.match(line):
            found.names_databases = True
    return found


def definition_of(script: bytes, new_name: str) -> tuple[str, str]:
    """Return the name in the output of `pg_restore --create`, and that script for another name."""
    found = re.search(rf"^CREATE DATABASE ({NAME}) ".encode(), script, re.MULTILINE)
    if not found:
        raise Failure(f"The dump has no definition of its database. {DUMP_AGAIN}")
    mention = rb"(?m)^((?:CREATE|ALTER|COMMENT|GRANT|REVOKE|SECURITY) (?:.*? )??DATABASE) "
    # pg_restore writes some of the statements itself, and may quote the name unlike pg_dump.
    inner = found[1].removeprefix(b'"').removesuffix(b'"')
    name = rb'(?P<quote>"?)' + re.escape(inner) + rb"(?P=quote) "
    renamed = re.sub(mention + name, rf'\1 "{new_name}" '.encode(), script)
    # No statement needs the new database's connection.
    renamed = re.sub(rb"(?m)^\\(connect|encoding) .*", b"", renamed)
    # The script is in the database's encoding, and its bytes must stay.
    return unquoted(found[1].decode(errors="replace")), renamed.decode(errors="surrogateescape")


class Dump:
    """A file is opened at once, so that the user postgres need not be able to open it."""

    def __init__(self, host: Host, path: Path) -> None:
        if not path.exists():
            raise Failure(f"{path} does not exist.")
        if path.is_dir() and not (path / "toc.dat").exists():
            raise Failure(
                f"pg_dump has not written the directory {path}. Hint: name the dump's file."
            )
        if not (path.is_dir() or path.is_file()):
            raise Failure(
                f"{path} is no regular file. Hint: save the dump first, as it is read twice."
            )
        self.host = host
        self.directory = [path.resolve()] if path.is_dir() else []
        self.file = (path / "toc.dat" if self.directory else path).open("rb", buffering=0)
        self.is_archive = self.file.read(8).startswith(ARCHIVES)

    def require_readable(self) -> None:
        for directory in self.directory:
            if not os.access(directory / "toc.dat", os.R_OK):
                raise Failure(
                    f"The user postgres cannot read {directory}. Hint: move that directory to "
                    f"{self.host.layout.home}, and run `chown -R postgres` on it."
                )

    def rewound(self) -> IO[bytes]:
        self.file.seek(0)
        return self.file

    @contextmanager
    def sql(self, *options: str) -> Iterator[IO[bytes]]:
        """Yield the dump as SQL. The options apply only to an archive."""
        restore: list[str | Path] = [*RESTORE, *options, "--file=-", *self.directory]
        argv = restore if self.is_archive else ["zcat", "--force"]
        with programs.started(self.host, *argv, stdin=self.rewound()) as stream:
            yield stream

    def contents(self) -> Contents:
        with self.sql() as stream:
            lines = beginnings(stream)
            first = next(lines, b"")
            if first.startswith(ARCHIVES):
                raise Failure("The file is a compressed archive. Hint: unpack it with gunzip.")
            found = scan(chain([first], lines))
        if found.names_databases and not self.is_archive:
            raise Failure(
                "The file is from pg_dumpall or `pg_dump --create`, and could overwrite "
                f"existing databases. {DUMP_AGAIN}"
            )
        if not found.is_complete:
            raise Failure(
                "The file is incomplete, compressed other than with gzip, or in no format of "
                f"pg_dump. {DUMP_AGAIN}"
            )
        return found

    def definition(self, new_name: str) -> tuple[str, str]:
        """Return the database's name, and the SQL that creates it empty, under another name.

        Only an archive has the name, the owner, the locale, the settings and the privileges.
        """
        if not self.is_archive:
            return "", f'CREATE DATABASE "{new_name}" TEMPLATE template0;'
        with self.sql("--create", "--list") as stream:
            entries = [line for line in stream if re.match(rb"[\d; ]+[A-Z ]+ - DATABASE ", line)]
        chosen = programs.work(self.host) / "entries"
        chosen.write_bytes(b"".join(entries))
        with self.sql("--create", f"--use-list={chosen}") as stream:
            script = stream.read()
        return definition_of(script, new_name)
