"""Connects to PostgreSQL.

Invariant:
* A statement that exceeds its time is never canceled, because PostgreSQL reports a canceled commit
  as a success. The connection is closed instead.
"""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from typing import Any

import psycopg2
from psycopg2.extensions import encrypt_password

from keel_postgresql.host import Row, SqlError

CONNECT_SECONDS = "10"
FULL_SERVER_ATTEMPTS = 8
"""If applications use all connections, the checks of all hosts share the one that is left."""


@contextmanager
def connect(*, seconds: float | None = 20, **address: str) -> Iterator[_Session]:
    keywords = {"connect_timeout": CONNECT_SECONDS, "client_encoding": "UTF8", **address}
    with closing(_connection(keywords)) as connection:
        connection.autocommit = True
        yield _Session(connection, seconds)


class _Session:
    def __init__(self, connection: Any, seconds: float | None) -> None:
        self._connection = connection
        self._seconds = seconds

    def query(self, statement: str, *values: object) -> list[Row]:
        try:
            with self._deadline():
                cursor = self._connection.cursor()
                cursor.execute(statement, values or None)
                return list(cursor.fetchall()) if cursor.description is not None else []
        except psycopg2.Error as error:
            text = error.diag.message_primary or str(error).strip()
            raise SqlError(text, error.pgcode or "") from None

    def hash_password(self, user: str, password: str) -> str:
        return str(encrypt_password(password, user, self._connection, "scram-sha-256"))

    @contextmanager
    def _deadline(self) -> Iterator[None]:
        """A server that hangs still answers keepalives, and applies no statement_timeout."""
        if self._seconds is None:
            yield
            return
        with socket.socket(fileno=os.dup(self._connection.fileno())) as twin:
            # PostgreSQL reports a canceled commit as a success, so the connection is closed
            # instead.
            timer = threading.Timer(self._seconds, _cut, [twin])
            timer.start()
            try:
                yield
            finally:
                timer.cancel()


def _cut(connection: socket.socket) -> None:
    with suppress(OSError):  # The statement has just ended.
        connection.shutdown(socket.SHUT_RDWR)


def _connection(keywords: Mapping[str, str]) -> Any:
    attempts = 0
    while True:
        try:
            return psycopg2.connect(**keywords)
        except psycopg2.Error as error:
            attempts += 1
            if "too many clients" not in str(error) or attempts == FULL_SERVER_ATTEMPTS:
                raise SqlError(str(error).strip()) from None
        time.sleep(1)
