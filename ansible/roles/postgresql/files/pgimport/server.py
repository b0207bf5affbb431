"""Dumps a database and its users from another server.

Invariants:
* That server is only read.
* Its password reaches PostgreSQL's programs in a file, never in arguments or the environment.
"""

from __future__ import annotations

import getpass
import re
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2
from psycopg2.extensions import make_dsn, parse_dsn

from . import programs
from .programs import MB, WORK, Failure, say

FORM = "Hint: write it like postgresql://USER@HOST:PORT/DATABASE."
BAD_PASSWORD = re.compile("no password supplied|password retrieved from file")
DEADLINES = {
    "connect_timeout": 20,
    "keepalives_idle": 15,
    "keepalives_interval": 5,
    "keepalives_count": 9,
}


def is_address(source: str) -> bool:
    return "://" in source or ("=" in source and not Path(source).exists())


class Server:
    def __init__(self, address: str) -> None:
        try:
            fields = parse_dsn(address)
        except psycopg2.Error:  # Its message may quote a password.
            raise Failure(f"The source is neither a file nor a valid address. {FORM}") from None
        if "password" in fields:
            raise Failure(
                "The address has a password, which every user of this host can see. "
                "Hint: leave it out. The import asks for it, or reads it from standard input."
            )
        if not fields.get("dbname"):
            raise Failure(f"The server's address names no database. {FORM}")
        self.database: str = fields["dbname"]
        self.address: str = make_dsn(**DEADLINES | fields)

    def connect(self) -> Any:
        connection = psycopg2.connect(self.address, client_encoding="UTF8")
        connection.autocommit = True
        connection.cursor().execute("set search_path = pg_catalog; set statement_timeout = 0")
        return connection

    def log_in(self) -> None:
        try:
            self.connect().close()
        except psycopg2.OperationalError as error:
            # This host's .pgpass may have a line for the same address, such as that of a tunnel.
            if not BAD_PASSWORD.search(str(error)):
                raise
            prompt = "Password for the other server: "
            password = getpass.getpass(prompt) if sys.stdin.isatty() else sys.stdin.readline(MB)
            escaped = re.sub(r"([\\:])", r"\\\1", password.rstrip("\r\n"))
            (WORK / "password").write_text(f"*:*:*:*:{escaped}\n")
            self.address = make_dsn(self.address, passfile=WORK / "password")
            self.require_password()

    def require_password(self) -> None:
        """libpq's own message names the temporary file, as if the password had been stored."""
        try:
            self.connect().close()
        except psycopg2.OperationalError as error:
            if not BAD_PASSWORD.search(str(error)):
                raise
            raise Failure(
                "The other server does not accept the user or the password. "
                "Hint: type the password at the prompt, or give it on standard input."
            ) from None

    def ask(self, query: str) -> Any:
        with closing(self.connect()) as connection:
            cursor = connection.cursor()
            cursor.execute(query)
            return cursor.fetchone()[0]

    def users(self) -> str:
        options = ["--roles-only", "--encoding=UTF8", f"--database={self.database}"]
        # A hosted service hides the hashes even from its customer's administrator.
        if not self.ask("select has_table_privilege('pg_authid', 'select')"):
            options.append("--no-role-passwords")
        return programs.output("pg_dumpall", "-w", *options, f"--dbname={self.address}").decode()

    def dump(self) -> Path:
        megabytes = self.ask("select pg_database_size(current_database())") // MB
        programs.require_room(megabytes)
        say(f"Dumping {self.database}, which has {megabytes} MB before compression.")
        file = WORK / "dump"
        file.touch()
        options = ("--format=custom", "--compress=zstd:1", "--lock-wait-timeout=60s")
        argv = ("pg_dump", "-w", *options, f"--file={file}", f"--dbname={self.address}")
        programs.run(*argv, written=lambda: file.stat().st_size)
        return file
