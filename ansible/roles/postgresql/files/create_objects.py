"""Creates the inventory's users and databases on the primary, and prints a line for each change.

Standard input is JSON with `port`, `users`, `databases` and `dry_run`. For a restored copy, the
directory `sockets` replaces the port. The exit status is EX_TEMPFAIL if the primary was not
available.

Invariants:
(O1) Nothing is dropped.
(O2) The server gets only a password's hash, and does not log the statement with that hash.
(O3) psycopg2 quotes every name and value.
"""

import hashlib
import hmac
import json
import os
import re
import stringprep
import sys
import unicodedata
from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import psycopg2
from psycopg2.errors import ReadOnlySqlTransaction
from psycopg2.extensions import encrypt_password
from psycopg2.sql import SQL, Composed, Identifier, Literal

Entries = Sequence[Mapping[str, str]]
Change = tuple[str, Composed]

HASH = re.compile(r"md5[0-9a-f]{32}|SCRAM-SHA-256\$\d+:[\w+/=]+\$[\w+/]{43}=:[\w+/]{43}=", re.ASCII)
"""PostgreSQL stores a password of these forms as it is."""
UNLOGGED = (  # (O2)
    "log_statement=none",
    "log_min_messages=panic",
    "log_min_error_statement=panic",
    "log_min_duration_statement=-1",
    "log_min_duration_sample=-1",
    "log_transaction_sample_rate=0",
    "track_activities=off",
    "pg_stat_statements.track_utility=off",
)


def is_hash_of(stored: str | None, password: str) -> bool:
    """Return whether a hash of pg_authid belongs to the password, by RFC 5802."""
    found = re.fullmatch(r"SCRAM-SHA-256\$(\d+):(.+)\$.+:(.+)", stored or "")
    if not found:
        return False
    iterations, salt, server_key = int(found[1]), b64decode(found[2]), b64decode(found[3])
    # PostgreSQL normalizes a password with SASLprep, unless it has a character that is prohibited.
    spaced = (" " if stringprep.in_table_c12(one) else one for one in password)
    mapped = "".join(one for one in spaced if not stringprep.in_table_b1(one))
    for spelling in {password, unicodedata.normalize("NFKC", mapped)}:
        salted = hashlib.pbkdf2_hmac("sha256", spelling.encode(), salt, iterations)
        if hmac.digest(salted, b"Server Key", "sha256") == server_key:
            return True
    return False


def user_changes(cursor: Any, users: Entries) -> Iterator[Change]:
    cursor.execute("select rolname, rolpassword from pg_authid")
    hashes = dict(cursor.fetchall())
    for user in users:
        name, password = user["name"], user["password"]
        is_hash = HASH.fullmatch(password)
        hashed = password if is_hash else encrypt_password(password, name, cursor, "scram-sha-256")
        values = Identifier(name), Literal(hashed)
        if name not in hashes:
            yield f"new user {name}", SQL("create user {} password {}").format(*values)
        elif not (hashes[name] == password if is_hash else is_hash_of(hashes[name], password)):
            yield f"new password for {name}", SQL("alter user {} password {}").format(*values)


def database_changes(cursor: Any, databases: Entries, users: Entries) -> Iterator[Change]:
    cursor.execute("select rolname from pg_authid")
    roles = {name for (name,) in cursor.fetchall()} | {user["name"] for user in users}
    cursor.execute("select datname, pg_get_userbyid(datdba) from pg_database")
    owners = dict(cursor.fetchall())
    for database in databases:
        name, owner = database["name"], database["owner"]
        values = Identifier(name), Identifier(owner)
        if owner not in roles:
            sys.exit(f"The owner of {name} does not exist. Hint: add {owner} to postgresql_users.")
        if name not in owners:
            yield f"new database {name}", SQL("create database {} owner {}").format(*values)
        elif owners[name] != owner:
            yield f"new owner for {name}", SQL("alter database {} owner to {}").format(*values)


def connect(**address: Any) -> Any:
    """Return a connection of the superuser that is fit for passwords (O2)."""
    connection = psycopg2.connect(
        **address,
        user="postgres",
        connect_timeout=20,
        client_encoding="UTF8",
        options=" ".join(f"-c {setting}" for setting in UNLOGGED),
    )
    connection.autocommit = True
    return connection


def apply(request: Mapping[str, Any]) -> None:
    if "sockets" in request:
        connection = connect(host=request["sockets"])
    else:
        connection = connect(host="127.0.0.1", port=request["port"], require_auth="scram-sha-256")
    cursor = connection.cursor()
    changes = [
        *user_changes(cursor, request["users"]),
        *database_changes(cursor, request["databases"], request["users"]),
    ]
    for line, statement in changes:
        if not request["dry_run"]:
            cursor.execute(statement)
        sys.stdout.write(f"{line}\n")


def main() -> None:
    try:
        apply(json.load(sys.stdin))
    except (psycopg2.OperationalError, ReadOnlySqlTransaction) as error:
        sys.stderr.write(f"{error}Hint: read `journalctl -u postgresql-port -u patroni`.\n")
        sys.exit(os.EX_TEMPFAIL)
    except psycopg2.Error as error:
        sys.exit(error.diag.message_primary or str(error))  # The details may quote the statement.


if __name__ == "__main__":
    main()
