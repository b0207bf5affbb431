"""Asks Patroni whether this host leads the cluster.

While its Patroni hangs, a deposed server still calls itself a primary.
"""

from __future__ import annotations

import re
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from .host import Failure

PATRONI = Path("/etc/patroni/config.yml")
API_SECONDS = 5
GRACE_SECONDS = 15
"""Less than the shortest lifetime of Patroni's lock."""


def has_lock() -> bool:
    # The API's address stands before PostgreSQL's.
    address = re.findall(r'connect_address: "(.*)"', PATRONI.read_text())[0]
    try:
        with closing(HTTPConnection(address, timeout=API_SECONDS)) as connection:
            connection.request("GET", "/primary")
            return connection.getresponse().status == HTTPStatus.OK
    except (OSError, HTTPException):
        return False


@contextmanager
def required(process: subprocess.Popen[str]) -> Iterator[None]:
    """End the process if this host loses the lock. Raises Failure in that case.

    pgBackRest's own lock covers only one host, and two backups at once can damage each other.
    """
    has_ended, is_lost = threading.Event(), threading.Event()

    def watch() -> None:
        confirmed = time.monotonic()
        while not has_ended.wait(2):
            if has_lock():
                confirmed = time.monotonic()
            elif time.monotonic() - confirmed > GRACE_SECONDS:
                is_lost.set()
                process.terminate()

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()
    if is_lost.is_set():
        raise Failure("The backup was stopped, because this host has lost Patroni's lock.")
