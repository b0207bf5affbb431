"""Checks that this host has the extensions and locales that the databases use. Changes nothing.

Runs as postgres, prints one line, and exits like a Monitoring Plugin.
"""

import argparse
import re
import sys
from contextlib import closing

import psycopg2

OK, WARNING, CRITICAL, UNKNOWN = range(4)
HINT = "Hint: add {} to postgresql_packages, and run the playbook `postgresql`"
# The limit -2 marks a database whose deletion was interrupted.
DATABASES = "select datname from pg_database where datallowconn and datconnlimit <> -2 order by 1"
MISSING = "select extname from pg_extension except select name from pg_available_extensions"


def column(sockets: str, database: str, query: str) -> list[str]:
    # A database's owner could otherwise lead the superuser to a view of the same name.
    options = "-c search_path=pg_catalog -c statement_timeout=10s"
    with closing(
        psycopg2.connect(host=sockets, dbname=database, connect_timeout=10, options=options)
    ) as connection:
        cursor = connection.cursor()
        cursor.execute(query)
        return sorted(name for (name,) in cursor.fetchall())


def judge(sockets: str) -> tuple[int, str]:
    try:
        databases = column(sockets, "postgres", DATABASES)
    except psycopg2.OperationalError as error:
        if not re.search("Is the server running|the database system is", str(error)):
            return UNKNOWN, f"The list of databases cannot be read: {error}"
        return OK, "No extension is in use, because PostgreSQL accepts no connections on this host"
    for database in databases:
        try:
            missing = column(sockets, database, MISSING)
        except psycopg2.Error as error:
            if "setlocale()" not in str(error):
                return UNKNOWN, f"The database {database} cannot be read: {error}"
            what, package = "the locale", "locales-all"
        else:
            if not missing:
                continue
            what, package = f"the extension {', '.join(missing)}", "its package"
        return (
            CRITICAL,
            f"This host lacks {what} of the database {database}. {HINT.format(package)}",
        )
    return OK, "This host has every extension that the databases use"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quiet", action="store_true", help="print only a problem")
    parser.add_argument("sockets", help="the directory with the server's socket")
    arguments = parser.parse_args()
    state, text = judge(arguments.sockets)
    if state != OK or not arguments.quiet:
        sys.stdout.write(f"{' '.join(text.split())}\n")
    return state


if __name__ == "__main__":
    sys.exit(main())
