"""What all programs share in their use of SQL."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import AbstractContextManager
from pathlib import Path

from .host import Host, Session, SqlError
from .patroni import Account

UNLOGGED = (
    "log_statement=none",
    "log_min_messages=panic",
    "log_min_error_statement=panic",
    "log_min_duration_statement=-1",
    "log_min_duration_sample=-1",
    "log_transaction_sample_rate=0",
    "track_activities=off",
    "pg_stat_statements.track_utility=off",
)
"""With these settings, a statement that has a password's hash leaves no trace."""
ONLY_SCRAM = {"require_auth": "scram-sha-256"}
"""For each connection to the database over TCP. A program that has taken the port could otherwise
ask for the password in clear text, or answer without knowing the password."""


def options(settings: Iterable[str]) -> str:
    """Return the value of libpq's keyword `options` for these settings."""
    return " ".join(f"-c {setting}" for setting in settings)


def connect_here(
    host: Host, database: str = "postgres", *, sockets: Path | None = None
) -> AbstractContextManager[Session]:
    """Connect to this host's server. The process must run as postgres. Raises SqlError."""
    # A database's owner could otherwise lead the superuser to a view of the same name.
    settings = options(["search_path=pg_catalog", "role=none"])
    directory = str(sockets or host.layout.sockets)
    return host.connect(host=directory, user="postgres", dbname=database, options=settings)


def connect_to(
    host: Host, address: str, account: Account, **keywords: str
) -> AbstractContextManager[Session]:
    """Connect to a host of the database through the mesh. Raises SqlError."""
    login = {"user": account.user, "password": account.password, "dbname": "postgres"}
    return host.connect(seconds=20, host=address, **login, **ONLY_SCRAM, **keywords)


def is_down(error: SqlError) -> bool:
    """Return whether a connection has failed because the server is stopped, or starts or stops."""
    return re.search("Is the server running|the database system is", str(error)) is not None


def hosts_in(setting: str) -> list[str]:
    """Return the addresses in a value of primary_conninfo."""
    return re.findall(r"\bhost='?([^\s']+)", setting)


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def position(text: str) -> int:
    """Return a position in the log, such as `1/A0`, as a number."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)
