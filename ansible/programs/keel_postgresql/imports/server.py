"""Dumps a database and its users from another server.

Invariants:
* That server is only read.
* Its password reaches PostgreSQL's programs in a file, never in arguments or the environment.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from keel_postgresql.host import MB, Failure, Host, Session, SqlError

from . import programs

FORM = "Hint: write it like postgresql://USER@HOST:PORT/DATABASE."
BAD_PASSWORD = re.compile("no password supplied|password retrieved from file")
WITH_TLS = ("require", "verify-ca", "verify-full")
DEADLINES = {
    "connect_timeout": "20",
    "keepalives_idle": "15",
    "keepalives_interval": "5",
    "keepalives_count": "9",
}


def is_address(source: str) -> bool:
    return "://" in source or ("=" in source and not Path(source).exists())


class Server:
    def __init__(self, host: Host, address: str) -> None:
        try:
            fields = host.parse_address(address)
        except SqlError:
            raise Failure(f"The source is neither a file nor a valid address. {FORM}") from None
        if "password" in fields:
            raise Failure(
                "The address has a password, which every user of this host can see. "
                "Hint: leave it out. The import asks for it, or reads it from standard input."
            )
        if not fields.get("dbname"):
            raise Failure(f"The server's address names no database. {FORM}")
        self.host = host
        self.database = fields["dbname"]
        # Hosted services ask for the password in clear text, but inside TLS.
        guard = {} if fields.get("sslmode") in WITH_TLS else {"require_auth": "!password"}
        self.address = DEADLINES | guard | fields

    @contextmanager
    def connect(self) -> Iterator[Session]:
        address = self.address | {"client_encoding": "UTF8"}
        with self.host.connect(seconds=None, **address) as session:
            session.query("set search_path = pg_catalog; set statement_timeout = 0")
            yield session

    def is_admitted(self) -> bool:
        """Return False if the password is missing or wrong. Raises SqlError."""
        try:
            with self.connect():
                return True
        except SqlError as error:
            if "requested a cleartext password" in str(error):
                raise Failure(
                    "The other server asks for the password in clear text. Hint: add "
                    "sslmode=require to the address, or require_auth=password if you trust the "
                    "network."
                ) from None
            # This host's .pgpass may have a line for the same address, such as that of a tunnel.
            if not BAD_PASSWORD.search(str(error)):
                raise
            return False

    def log_in(self) -> None:
        if self.is_admitted():
            return
        password = self.host.ask_password("Password for the other server: ")
        escaped = re.sub(r"([\\:])", r"\\\1", password)
        file = programs.work(self.host) / "password"
        file.touch(mode=0o600)
        file.write_text(f"*:*:*:*:{escaped}\n")
        self.address["passfile"] = str(file)
        # libpq's own message names the temporary file, as if the password had been stored.
        if not self.is_admitted():
            raise Failure(
                "The other server does not accept the user or the password. "
                "Hint: type the password at the prompt, or give it on standard input."
            )

    def ask(self, query: str) -> Any:
        with self.connect() as session:
            return session.query(query)[0][0]

    def as_option(self) -> str:
        return f"--dbname={programs.connection_string(self.address)}"

    def users(self) -> str:
        options = ["--roles-only", "--encoding=UTF8", f"--database={self.database}"]
        # A hosted service hides the hashes even from its customer's administrator.
        if not self.ask("select has_table_privilege('pg_authid', 'select')"):
            options.append("--no-role-passwords")
        return programs.output(self.host, "pg_dumpall", "-w", *options, self.as_option())

    def require_room(self) -> None:
        megabytes = self.ask("select pg_database_size(current_database())") // MB
        programs.require_room(self.host, megabytes)
        self.host.say(f"The database has {megabytes} MB before compression.")

    def dump(self) -> Path:
        self.host.say(f"Dumping {self.database}.")
        file = programs.work(self.host) / "dump"
        file.touch()
        options = ("--format=custom", "--compress=zstd:1", "--lock-wait-timeout=60s")
        argv = ("pg_dump", "-w", *options, f"--file={file}", self.as_option())
        programs.run(self.host, *argv, written=lambda: file.stat().st_size)
        return file
