"""Checks that this host has the extensions and locales that the databases use."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from keel_postgresql import plugin, sql
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.plugin import CRITICAL, Problem

# The limit -2 marks a database whose deletion was interrupted.
DATABASES = "select datname from pg_database where datallowconn and datconnlimit <> -2 order by 1"
MISSING = "select extname from pg_extension except select name from pg_available_extensions"


def column(host: Host, sockets: Path, database: str, query: str) -> list[str]:
    with sql.connect_here(host, database, sockets=sockets) as session:
        session.query("set statement_timeout = '10s'")
        return sorted(name for (name,) in session.query(query))


def judge(host: Host, sockets: Path) -> str:
    """Return the text for "ok". Raises Problem if something is missing, or Failure if unknown."""
    try:
        databases = column(host, sockets, "postgres", DATABASES)
    except SqlError as error:
        if not sql.is_down(error):
            raise Failure(f"The list of databases cannot be read: {error}") from None
        return "No extension is in use, because PostgreSQL accepts no connections on this host"
    for database in databases:
        try:
            missing = column(host, sockets, database, MISSING)
        except SqlError as error:
            if "setlocale()" not in str(error):
                raise Failure(f"The database {database} cannot be read: {error}") from None
            what, package = "the locale", "locales-all"
        else:
            if not missing:
                continue
            what, package = f"the extension {', '.join(missing)}", "its package"
        raise Problem(
            CRITICAL,
            f"This host lacks {what} of the database {database}",
            f"add {package} to postgresql_packages, and run the playbook `postgresql`",
        )
    return "This host has every extension that the databases use"


def main(host: Host, arguments: Sequence[str]) -> int:
    """The argument is the directory with the server's socket."""
    host.become_postgres()
    return plugin.report(host, lambda: judge(host, Path(arguments[0])))
