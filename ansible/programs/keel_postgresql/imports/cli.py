"""Imports a database from another server or from a dump. It never overwrites a database."""

from __future__ import annotations

import argparse
import fcntl
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path

from keel_postgresql.host import Failure, Host, Session, SqlError

from . import changes, programs, server, settings, target, users
from .dump import Dump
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


@contextmanager
def workplace(host: Host) -> Iterator[None]:
    """Admit one import at a time, and clear away what a killed one has left."""
    work = programs.work(host)
    lock_file = host.layout.home / ".keel-import.lock"
    lock_file.touch(mode=0o600)
    with lock_file.open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failure("Another import is running. Hint: wait until it has ended.") from None
        shutil.rmtree(work, ignore_errors=True)
        target.drop_unfinished(host)
        work.mkdir(mode=0o700)
        try:
            yield
        finally:
            shutil.rmtree(work)


def require_unchanged(host: Host, source: Server, dump: Dump) -> None:
    """The second dump replaces the first one's file, and so needs no more room."""
    host.say("Looking for changes on the other server, with a second dump.")
    before = changes.digests_of(dump)
    changes.require_none(before, changes.digests_of(Dump(host, source.dump())))


def import_database(
    host: Host, session: Session, source: Server | Dump, name: str | None, roles: str
) -> None:
    if isinstance(source, Server):
        target.require_free(host, session, name or source.database)
        source.log_in()
        roles = roles or source.users()
        source.require_room()
        dump = Dump(host, source.dump())
    else:
        dump = source
        dump.require_readable()
    host.say("Reading the dump.")
    contents = dump.contents()
    old_name, definition = dump.definition(target.UNFINISHED)
    name = name or old_name
    target.require_free(host, session, name)
    if roles:
        users.create(host, session, settings.without_unknown(host, session, roles))
    definition = settings.without_unknown(host, session, definition)
    host.say(f"Loading {target.amount(sum(contents.rows.values()), 'row')}.")
    with target.unfinished(host, definition):
        target.prepare(host, contents)
        target.load(host, session, dump)
        target.keep_public_rights(host, contents)
        host.say("Comparing the row counts.")
        with source.connect() if isinstance(source, Server) else nullcontext() as other:
            result = target.compare(host, contents, other)
        if isinstance(source, Server):
            require_unchanged(host, source, dump)
            result += " A second dump has found no change there."
        host.say("Waiting until a standby has the database.")
        target.publish(session, name)
    settings.warn(host, session, name)
    host.say(f"Imported {name}, with {result}")


def main(host: Host, arguments: Sequence[str]) -> int:
    options = parser().parse_args(arguments)
    if not host.is_root():
        raise Failure(f"{PROGRAM} must run as root.")
    host.interrupt_on_signals()
    try:
        text = options.source
        source = Server(host, text) if server.is_address(text) else Dump(host, Path(text))
        roles = read_users(options.users) if options.users else ""
        host.become_postgres()
        with target.connect(host) as session, workplace(host):
            import_database(host, session, source, options.into, roles)
    except (Failure, OSError, SqlError) as failure:
        raise Failure(f"The import has failed. {failure}") from None
    return 0
