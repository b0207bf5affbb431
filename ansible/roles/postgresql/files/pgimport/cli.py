"""Imports a database from another server or from a dump. It never overwrites a database."""

from __future__ import annotations

import argparse
import fcntl
import os
import pwd
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg2
from psycopg2.extensions import quote_ident

from . import server, target, users
from .dump import Dump
from .programs import HOME, WORK, Failure, say
from .server import Server

PROGRAM = "keel-postgresql-import"


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser(
        prog=PROGRAM,
        description=__doc__,
        epilog="It asks for a server's password, or reads it from standard input.",
    )
    add = top.add_argument
    add("source", metavar="SOURCE", help="postgresql://USER@HOST:PORT/DATABASE, or pg_dump's file")
    add("--into", metavar="NAME", help="the database's name here (default: its old name)")
    add("--users", metavar="FILE", type=Path, help="the output of `pg_dumpall --roles-only`")
    return top


def read_users(path: Path) -> str:
    with path.open(encoding="utf-8-sig", errors="replace") as file:
        script = file.read(users.MAX_BYTES)
    users.names(script)
    return script


def become_postgres() -> None:
    user = pwd.getpwnam("postgres")
    os.initgroups(user.pw_name, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.environ.clear()  # A variable such as PGPORT would also apply to this cluster.
    os.umask(0o077)
    os.chdir("/")


@contextmanager
def workplace() -> Iterator[None]:
    """Admit one import at a time, and clear away what a killed one has left."""
    with (HOME / ".keel-import.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failure("Another import is running. Hint: wait until it has ended.") from None
        shutil.rmtree(WORK, ignore_errors=True)
        target.drop_unfinished()
        WORK.mkdir()
        try:
            yield
        finally:
            shutil.rmtree(WORK)


def import_database(cursor: Any, source: Server | Dump, name: str | None, roles: str) -> None:
    if isinstance(source, Server):
        target.require_free(cursor, name or source.database)
        source.log_in()
        roles = roles or source.users()
        dump = Dump(source.dump())
    else:
        dump = source
        dump.require_readable()
    say("Reading the dump.")
    contents = dump.contents()
    old_name, definition = dump.definition(target.UNFINISHED)
    name = name or old_name
    target.require_free(cursor, name)
    if roles:
        users.create(cursor, roles)
    say(f"Loading {target.amount(sum(contents.rows.values()), 'row')}.")
    with target.unfinished(definition):
        target.prepare(contents)
        target.load(cursor, dump)
        say("Comparing the row counts.")
        other = source.connect().cursor() if isinstance(source, Server) else None
        result = target.compare(contents, other)
        say("Waiting until a standby has the database.")
        target.publish(cursor, name)
    if target.is_read_only(cursor, name):
        say(
            "Warning: the database is read-only, as it was on the old server. Hint: in psql, run "
            f"`alter database {quote_ident(name, cursor)} reset default_transaction_read_only;`."
        )
    say(f"Imported {name}, with {result}")


def main() -> str | None:
    """Run the import, and return the text of its failure."""
    arguments = parser().parse_args()
    if os.getuid() != 0:
        return f"{PROGRAM} must run as root."
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # nohup has asked to go on.
            signal.signal(number, signal.default_int_handler)
    try:
        text = arguments.source
        source = Server(text) if server.is_address(text) else Dump(Path(text))
        roles = read_users(arguments.users) if arguments.users else ""
        become_postgres()
        cursor = target.connect()
        with workplace():
            import_database(cursor, source, arguments.into, roles)
    except (Failure, OSError) as failure:
        return f"The import has failed. {failure}"
    except psycopg2.Error as error:  # The details may quote a statement with a password's hash.
        return f"The import has failed. {error.diag.message_primary or str(error).strip()}"
    except KeyboardInterrupt:
        return "Interrupted. Hint: run the command again."
    return None
