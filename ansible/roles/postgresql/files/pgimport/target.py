"""Loads a dump into this cluster, and compares the rows.

Invariants:
* The dump goes into a database of its own. One rename publishes it, and fails if the name is taken.
* No database except that unfinished one is ever dropped.
* The rename waits for a standby, which then has the whole database.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from typing import Any

import create_objects
import psycopg2
from psycopg2.extensions import make_dsn
from psycopg2.sql import SQL, Identifier

from . import programs
from .dump import RESTORE, Contents, Dump
from .programs import Failure, say

UNFINISHED = "keel: unfinished import"
SOCKETS = "/run/postgresql"
NAME_BYTES = 63
SHOWN_TABLES = 10
TABLES_PER_QUERY = 100
PSQL = ("psql", "-Xqw", "--set=ON_ERROR_STOP=1")
SESSION = (
    # These override the settings that the database brings along.
    *("search_path=pg_catalog", "role=none", "default_transaction_read_only=off"),
    *("statement_timeout=0", "transaction_timeout=0", "client_min_messages=warning"),
    "event_triggers=off",
)
# An extension fills its own tables, and a dump has only the rows that were added.
TABLES = """
    select oid, case relkind when 'r' then 'only ' else '' end || oid::regclass from pg_class
    where relkind in ('r', 'p') and relpersistence <> 't'
    and relnamespace not in ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
    and oid not in (select objid from pg_depend
                    where classid = 'pg_class'::regclass and deptype = 'e')
"""


def address(database: str, *settings: str) -> str:
    options = " ".join(f"-c {setting}" for setting in (*SESSION, *settings))
    return str(make_dsn(host=SOCKETS, dbname=database, options=options))


@contextmanager
def cursor_in(database: str) -> Iterator[Any]:
    with closing(psycopg2.connect(address(database), client_encoding="UTF8")) as connection:
        connection.autocommit = True
        yield connection.cursor()


def rows(cursor: Any, query: str, *values: object) -> list[Any]:
    cursor.execute(query, values or None)
    return list(cursor.fetchall())


def connect() -> Any:
    """Return a cursor on this host, which must be a primary that can commit. Raises Failure."""
    cursor = create_objects.connect(host=SOCKETS).cursor()
    cursor.execute("set idle_session_timeout = 0; set statement_timeout = 0")
    if rows(cursor, "select where pg_is_in_recovery()"):
        raise Failure(
            "This host is not the primary. Hint: run the import on the leader in "
            "`patronictl -c /etc/patroni/config.yml list`."
        )
    if not can_commit(cursor):
        raise Failure("No standby can confirm commits. Hint: run `keel mesh checks`.")
    return cursor


def can_commit(cursor: Any) -> bool:
    query = """select where current_setting('synchronous_standby_names') = ''
        or exists (select from pg_stat_replication where sync_state in ('quorum', 'sync'))"""
    return bool(rows(cursor, query))


def require_free(cursor: Any, name: str) -> None:
    if not name:
        raise Failure("A dump in plain SQL names no database. Hint: add `--into NAME`.")
    if len(name.encode()) > NAME_BYTES or name in (
        UNFINISHED,
        "postgres",
        "template0",
        "template1",
    ):
        raise Failure(f"The name {name} is reserved or too long. Hint: choose another with --into.")
    if not rows(cursor, "select from pg_database where datname = %s", name):
        return
    hint = "Hint: choose another name with --into."
    with cursor_in(name) as inside:
        if not rows(inside, TABLES):
            drop = f"runuser -u postgres -- dropdb -- {shlex.quote(name)}"
            hint += f" That database has no tables, so you may prefer to run `{drop}` first."
    raise Failure(f"The database {name} exists, and an import never overwrites one. {hint}")


def drop_unfinished() -> None:
    with cursor_in("postgres") as cursor:
        cursor.execute("set synchronous_commit = local")
        if rows(cursor, "select from pg_database where datname = %s and datistemplate", UNFINISHED):
            cursor.execute(SQL("alter database {} is_template off").format(Identifier(UNFINISHED)))
        cursor.execute(SQL("drop database if exists {} (force)").format(Identifier(UNFINISHED)))


@contextmanager
def unfinished(definition: bytes) -> Iterator[None]:
    """Create the database, and drop it after the block unless it has been published."""
    script = programs.WORK / "definition"
    script.write_bytes(definition)
    try:
        programs.output(*PSQL, f"--file={script}", address("postgres"))
        yield
    finally:
        with suppress(psycopg2.Error):  # After a failover, the next import drops it.
            drop_unfinished()


def prepare(contents: Contents) -> None:
    with cursor_in(UNFINISHED) as cursor:
        # The template knows only the locales that the first host had when the cluster was created.
        cursor.execute("select pg_import_system_collations('pg_catalog')")
        if contents.creates_public_schema:  # `pg_dump --schema public` does that.
            cursor.execute("drop schema public")


def load(cursor: Any, dump: Dump) -> None:
    def written() -> int:
        if not can_commit(cursor):
            say("  No standby can confirm commits. Hint: run `keel mesh checks`.")
        return int(rows(cursor, "select pg_database_size(%s)", UNFINISHED)[0][0])

    # With one transaction for each statement, each would wait a round trip for a standby.
    unconfirmed = address(UNFINISHED, "synchronous_commit=off")
    if dump.is_archive:
        # These commits wait, so that the standbys keep up.
        options = ("--exit-on-error", "--transaction-size=100", f"--dbname={address(UNFINISHED)}")
        programs.run(*RESTORE, *options, *dump.directory, stdin=dump.rewound(), written=written)
    else:
        with dump.sql() as stream:
            programs.run(*PSQL, unconfirmed, stdin=stream, written=written)
    say("Collecting the planner's statistics.")
    programs.run(*PSQL, "--command=analyze", unconfirmed, written=written)


def count(cursor: Any, tables: Iterable[str]) -> dict[str, int]:
    """Count the rows. The names are those of TABLES, which the server has quoted."""
    names, counts = list(tables), []
    for first in range(0, len(names), TABLES_PER_QUERY):
        batch = names[first : first + TABLES_PER_QUERY]
        queries = (f"(select count(*) from {one})" for one in batch)  # noqa: S608
        counts += rows(cursor, f"select {', '.join(queries)}")[0]
    return dict(zip(names, counts, strict=True))


def require_equal(here: Mapping[str, int], there: Mapping[str, int], where: str, hint: str) -> None:
    lines = [
        f"  {name.removeprefix('only ')}: {here.get(name, 'no')} rows here, {number} {where}"
        for name, number in there.items()
        if here.get(name) != number
    ]
    if lines:
        raise Failure("\n".join(["The row counts differ:", *lines[:SHOWN_TABLES], hint]))


def amount(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def compare(contents: Contents, server: Any | None) -> str:
    """Compare with the dump, and with a server's cursor. Return the result. Raises Failure."""
    with cursor_in(UNFINISHED) as cursor:
        tables = dict(rows(cursor, TABLES))
        # Dumps before PostgreSQL 10.3 leave out the schema, and their tables are not found.
        query = "select to_regclass(convert_from(%s, %s))::oid"
        dumped = {
            tables[oid]: number
            for name, number in contents.rows.items()
            if (oid := rows(cursor, query, name, contents.encoding)[0][0]) in tables
        }
        ordinary = {name for name in tables.values() if name.startswith("only ")}
        here = count(cursor, ordinary | dumped.keys())
    require_equal(here, dumped, "in the dump", "Hint: make the dump again.")
    row_count = sum(here[name] for name in ordinary)
    total = f"{amount(len(ordinary), 'table')} and {amount(row_count, 'row')}"
    if server:
        there = count(
            server, (name for _, name in rows(server, TABLES) if name.startswith("only "))
        )
        hint = "Hint: stop the applications that write there. For a rehearsal, import a dump."
        require_equal(here, there, "on the other server", hint)
        return f"{total}. Every table has as many rows as on the other server."
    if unknown := sorted(name.removeprefix("only ") for name in ordinary - dumped.keys()):
        return (
            f"{total}. Warning: {len(unknown)} of the tables were not compared, because the dump "
            f"has no COPY for them: {', '.join(unknown[:SHOWN_TABLES])}."
        )
    return f"{total}. Every table has as many rows as in the dump."


def publish(cursor: Any, name: str) -> None:
    # Any session prevents a rename, and a monitor may connect to every database.
    end = "select pg_terminate_backend(pid) from pg_stat_activity where datname = %s"
    rows(cursor, end, UNFINISHED)
    rename = SQL("alter database {} rename to {}").format(Identifier(UNFINISHED), Identifier(name))
    cursor.execute(rename)


def is_read_only(cursor: Any, name: str) -> bool:
    query = """select from pg_db_role_setting join pg_database on setdatabase = pg_database.oid
        where datname = %s and setrole = 0
        and setconfig::text ~* 'default_transaction_read_only=(on|true|yes|1)'"""
    return bool(rows(cursor, query, name))
