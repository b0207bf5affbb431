"""Creates the inventory's users and databases on the primary, and prints a line for each change.

Standard input is JSON with `port`, `users`, `databases` and `dry_run`. For a restored copy, the
directory `sockets` replaces the port. The exit status is EX_TEMPFAIL if the primary was not
available.

Invariants:
* Nothing is dropped.
* (O1) The server gets only a password's hash, and does not log the statement with that hash.
* Every name is quoted, and every value is a parameter.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import re
import stringprep
import unicodedata
from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any

from keel_postgresql import sql
from keel_postgresql.host import Failure, Host, Session, SqlError

Entries = Sequence[Mapping[str, str]]

HASH = re.compile(r"md5[0-9a-f]{32}|SCRAM-SHA-256\$\d+:[\w+/=]+\$[\w+/]{43}=:[\w+/]{43}=", re.ASCII)
"""PostgreSQL stores a password of these forms as it is."""
STATEMENT_SECONDS = 600
"""A commit would wait for a standby for ever."""
TEMPORARY_ERRORS = ("08", "25006", "40", "53", "55", "57", "58")
"""The beginnings of the SQLSTATEs that a failover, a restart or a busy server causes."""


class Unavailable(Failure):
    status = os.EX_TEMPFAIL


@dataclass(frozen=True)
class Change:
    line: str
    statement: str
    values: tuple[str, ...] = field(default=(), repr=False)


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


def user_changes(session: Session, users: Entries) -> Iterator[Change]:
    hashes: dict[str, str | None] = dict(
        session.query("select rolname, rolpassword from pg_authid")
    )
    for user in users:
        name, password = user["name"], user["password"]
        is_hash = HASH.fullmatch(password)
        hashed = password if is_hash else session.hash_password(name, password)
        clause = f"user {sql.identifier(name).replace('%', '%%')} password %s"
        if name not in hashes:
            yield Change(f"new user {name}", f"create {clause}", (hashed,))
        elif not (hashes[name] == password if is_hash else is_hash_of(hashes[name], password)):
            yield Change(f"new password for {name}", f"alter {clause}", (hashed,))


def database_changes(session: Session, databases: Entries, users: Entries) -> Iterator[Change]:
    roles = {name for (name,) in session.query("select rolname from pg_authid")}
    roles |= {user["name"] for user in users}
    rows = session.query("select datname, pg_get_userbyid(datdba) from pg_database")
    owners: dict[str, str] = dict(rows)
    for database in databases:
        name, owner = database["name"], database["owner"]
        if owner not in roles:
            raise Failure(
                f"The owner of {name} does not exist. Hint: add {owner} to postgresql_users."
            )
        subject, role = f"database {sql.identifier(name)}", sql.identifier(owner)
        if name not in owners:
            yield Change(f"new database {name}", f"create {subject} owner {role}")
        elif owners[name] != owner:
            yield Change(f"new owner for {name}", f"alter {subject} owner to {role}")


def connect(host: Host, request: Mapping[str, Any]) -> AbstractContextManager[Session]:
    """Return a connection of the superuser that is fit for passwords (O1)."""
    if "sockets" in request:
        address = {"host": str(request["sockets"])}
    else:
        address = {
            "host": "127.0.0.1",
            "port": str(request["port"]),
            **sql.ONLY_SCRAM,
            # The port also leads to a standby that has the lock, and waits for its promotion.
            "target_session_attrs": "primary",
        }
    return host.connect(
        seconds=STATEMENT_SECONDS,
        user="postgres",
        connect_timeout="20",
        options=sql.options(sql.UNLOGGED),
        **address,
    )


def apply(host: Host, request: Mapping[str, Any]) -> None:
    """Make the changes, and print them. The process must run as postgres. Raises Failure."""
    try:
        with connect(host, request) as session:
            changes = [
                *user_changes(session, request["users"]),
                *database_changes(session, request["databases"], request["users"]),
            ]
            for change in changes:
                if not request["dry_run"]:
                    session.query(change.statement, *change.values)
                host.say(change.line)
    except SqlError as error:
        if not error.code or error.code.startswith(TEMPORARY_ERRORS):
            hint = "Hint: read `journalctl -u postgresql-port -u patroni`."
            raise Unavailable(f"{error}\n{hint}") from None
        raise Failure(str(error)) from None


def main(host: Host, _arguments: Sequence[str]) -> int:
    request = json.loads(host.read_input())
    host.become_postgres()
    apply(host, request)
    return 0
