"""Loads a dump into this cluster, and compares the rows.

Invariants:
* The dump goes into a database of its own. One rename publishes it, and fails if the name is taken.
* No database except that unfinished one is ever dropped.
* A database is published only with every row that the dump has in a COPY. The exceptions are the
  tables of extensions, and dumps that name no schemas.
* The rename waits for a standby, which then has the whole database.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress

from keel_postgresql import sql
from keel_postgresql.health.commits import CONFIRMED
from keel_postgresql.host import Failure, Host, Session, SqlError
from keel_postgresql.patroni import PATRONICTL

from . import changes, programs
from .dump import RESTORE, WITH_SCHEMA, Contents, Dump

UNFINISHED = "keel: unfinished import"
NAME_BYTES = 63
SHOWN_TABLES = 10
TABLES_PER_QUERY = 100
CLOSED_PUBLIC_VERSION = 15
"""Before this version, all users could create objects in the schema public by default."""
# A plain dump runs several queries for each large object, and their results would stay in memory.
PSQL = ("psql", "-Xqw", "--set=ON_ERROR_STOP=1", "--output=/dev/null")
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


def address(host: Host, database: str, *settings: str) -> dict[str, str]:
    options = sql.options((*SESSION, *settings))
    return {"host": str(host.layout.sockets), "dbname": database, "options": options}


def as_option(host: Host, database: str, *settings: str) -> str:
    return f"--dbname={programs.connection_string(address(host, database, *settings))}"


def session_in(host: Host, database: str) -> AbstractContextManager[Session]:
    # The load keeps the disk busy, so even a connection may take long.
    return host.connect(seconds=None, connect_timeout="0", **address(host, database))


@contextmanager
def connect(host: Host) -> Iterator[Session]:
    """Connect to this host, which must be a primary that can commit. Raises Failure.

    The session is fit for the hashes of passwords.
    """
    with host.connect(
        seconds=None,
        connect_timeout="20",
        host=str(host.layout.sockets),
        user="postgres",
        options=sql.options(sql.UNLOGGED),
    ) as session:
        session.query("set idle_session_timeout = 0; set statement_timeout = 0")
        if session.query("select where pg_is_in_recovery()"):
            raise Failure(
                "This host is not the primary. Hint: run the import on the leader in "
                f"`{PATRONICTL} list`."
            )
        if not can_commit(session):
            raise Failure("No standby can confirm commits. Hint: run `keel mesh checks`.")
        yield session


def can_commit(session: Session) -> bool:
    needs_none = "current_setting('synchronous_standby_names') = ''"
    return bool(session.query(f"select where {needs_none} or exists ({CONFIRMED})"))


def require_free(host: Host, session: Session, name: str) -> None:
    if not name:
        raise Failure("A dump in plain SQL names no database. Hint: add `--into NAME`.")
    if len(name.encode()) > NAME_BYTES or name in (
        UNFINISHED,
        "postgres",
        "template0",
        "template1",
    ):
        raise Failure(f"The name {name} is reserved or too long. Hint: choose another with --into.")
    if not session.query("select from pg_database where datname = %s", name):
        return
    hint = "Hint: choose another name with --into."
    with session_in(host, name) as inside:
        if not inside.query(TABLES):
            drop = f"runuser -u postgres -- dropdb -- {shlex.quote(name)}"
            hint += f" That database has no tables, so you may prefer to run `{drop}` first."
    raise Failure(f"The database {name} exists, and an import never overwrites one. {hint}")


def drop_unfinished(host: Host) -> None:
    with session_in(host, "postgres") as session:
        session.query("set synchronous_commit = local")
        if session.query(
            "select from pg_database where datname = %s and datistemplate", UNFINISHED
        ):
            session.query(f"alter database {sql.identifier(UNFINISHED)} is_template off")
        session.query(f"drop database if exists {sql.identifier(UNFINISHED)} (force)")


@contextmanager
def unfinished(host: Host, definition: str) -> Iterator[None]:
    """Create the database, and drop it after the block unless it has been published."""
    script = programs.work(host) / "definition"
    script.write_text(definition, encoding="utf-8", errors="surrogateescape")
    try:
        programs.output(host, *PSQL, f"--file={script}", as_option(host, "postgres"))
        yield
    finally:
        with suppress(SqlError):  # After a failover, the next import drops it.
            drop_unfinished(host)


def prepare(host: Host, contents: Contents) -> None:
    with session_in(host, UNFINISHED) as session:
        # The template knows only the locales that the first host had when the cluster was created.
        session.query("select pg_import_system_collations('pg_catalog')")
        if contents.creates_public_schema:  # `pg_dump --schema public` does that.
            session.query("drop schema public")


def load(host: Host, session: Session, dump: Dump) -> None:
    def written() -> int:
        if not can_commit(session):
            host.say("  No standby can confirm commits. Hint: run `keel mesh checks`.")
        return int(session.query("select pg_database_size(%s)", UNFINISHED)[0][0])

    # With one transaction for each statement, each would wait a round trip for a standby.
    unconfirmed = as_option(host, UNFINISHED, "synchronous_commit=off")
    if dump.is_archive:
        # These commits wait, so that the standbys keep up.
        options = ("--exit-on-error", "--transaction-size=100", as_option(host, UNFINISHED))
        programs.run(
            host, *RESTORE, *options, *dump.directory, stdin=dump.rewound(), written=written
        )
    else:
        with dump.sql() as stream:
            programs.run(host, *PSQL, unconfirmed, stdin=stream, written=written)
    host.say("Collecting the planner's statistics.")
    programs.run(host, *PSQL, "--command=analyze", unconfirmed, written=written)


def keep_public_rights(host: Host, contents: Contents) -> None:
    """pg_dump leaves out the rights in the schema public that are the default of its version."""
    if contents.has_public_rights or contents.writer is None:
        return
    with session_in(host, UNFINISHED) as session:
        if not session.query("select from pg_namespace where nspname = 'public'"):
            return
        session.query("grant usage on schema public to public")
        if contents.writer < CLOSED_PUBLIC_VERSION:
            session.query("grant create on schema public to public")
            host.say("All users may create tables in the schema public, as on the old server.")


def count(session: Session, tables: Iterable[str]) -> dict[str, int]:
    """Count the rows. The names are those of TABLES, which the server has quoted."""
    names = list(tables)
    counts: list[int] = []
    for first in range(0, len(names), TABLES_PER_QUERY):
        batch = names[first : first + TABLES_PER_QUERY]
        queries = (f"(select count(*) from {one})" for one in batch)  # noqa: S608
        counts += session.query(f"select {', '.join(queries)}")[0]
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


def name_here(session: Session, tables: Mapping[int, str], name: bytes, encoding: str) -> str:
    """Return a table's name as this server writes it. Each version quotes its own keywords.

    A missing table keeps its name. The result is empty for a table that is not among `tables`.
    """
    [(oid,)] = session.query("select to_regclass(convert_from(%s, %s))::oid", name, encoding)
    return name.decode(errors="replace") if oid is None else tables.get(oid, "")


def compare(host: Host, contents: Contents, server: Session | None) -> str:
    """Compare with the dump, and with another server. Return the result. Raises Failure."""
    with session_in(host, UNFINISHED) as session:
        tables = {oid: name for oid, name in session.query(TABLES)}
        dumped = {
            name: number
            for written, number in contents.rows.items()
            # Dumps before PostgreSQL 10.3 leave out the schema, and their tables are not found.
            if WITH_SCHEMA.fullmatch(written)
            and (name := name_here(session, tables, written, contents.encoding))
        }
        ordinary = {name for name in tables.values() if name.startswith("only ")}
        here = count(session, ordinary | (dumped.keys() & tables.values()))
    require_equal(here, dumped, "in the dump", "Hint: make the dump again.")
    row_count = sum(here[name] for name in ordinary)
    total = f"{amount(len(ordinary), 'table')} and {amount(row_count, 'row')}"
    if server:
        theirs = count(
            server, (name for _, name in server.query(TABLES) if name.startswith("only "))
        )
        there = {}
        with session_in(host, UNFINISHED) as session:
            for name, number in theirs.items():
                written = name.removeprefix("only ").encode()
                there[name_here(session, tables, written, "UTF8") or name] = number
        require_equal(here, there, "on the other server", changes.HINT)
        return f"{total}. Every table has as many rows as on the other server."
    if unknown := sorted(name.removeprefix("only ") for name in ordinary - dumped.keys()):
        return (
            f"{total}. Warning: {len(unknown)} of the tables were not compared, because the dump "
            f"has no COPY for them: {', '.join(unknown[:SHOWN_TABLES])}."
        )
    return f"{total}. Every table has as many rows as in the dump."


def publish(session: Session, name: str) -> None:
    # Any session prevents a rename, and a monitor may connect to every database.
    end = "select pg_terminate_backend(pid) from pg_stat_activity where datname = %s"
    session.query(end, UNFINISHED)
    session.query(f"alter database {sql.identifier(UNFINISHED)} rename to {sql.identifier(name)}")
