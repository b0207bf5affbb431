"""Repeats a download from the repository, because pgBackRest 2.55 never connects again.

2.59 reconnects over SFTP: https://github.com/pgbackrest/pgbackrest/pull/2793
2.59.1 still does not after a failed send: https://github.com/pgbackrest/pgbackrest/issues/2835

Invariants:
* A download continues as long as it makes progress. Otherwise it ends after a bounded time.
* A backup counts as damaged only if a file is missing, or its content is wrong.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from keel_postgresql.host import MB, Failure, Host

from . import pgbackrest

Result = TypeVar("Result")

ATTEMPTS = 5
"""The limit for failures in a row that have made no progress."""
OUTAGE_MINUTES = 30
PAUSE_SECONDS = 2
NO_OWN_RETRY = "--job-retry=0"
"""pgBackRest's own attempts would only wait on the dead connection."""
DAMAGE = re.compile(
    "does not match expected checksum|invalid checksum|invalid size|file missing|missing file"
    "|zst error|unexpected eof in compressed|cipher header|unable to flush"
)


def repeat(
    host: Host, attempt: Callable[[], Result], progress: Callable[[], int] = lambda: 0
) -> Result:
    """Return the first result. `progress` is called after each failure. Raises Failure."""
    reached, failures = 0, 0
    while True:
        try:
            return attempt()
        except Failure as failure:
            amount = progress()
            failures = 0 if amount > reached else failures + 1
            reached = max(reached, amount)
            if failures == ATTEMPTS:
                raise
            note(host, f"The transfer will be repeated. {failure}")
        wait_for_repository(host)


def note(host: Host, text: str) -> None:
    """Without a terminal, the output is the report of a restore."""
    if host.has_terminal():
        host.say(text)
    else:
        host.log(text)


def wait_for_repository(host: Host) -> None:
    deadline = host.monotonic() + 60 * OUTAGE_MINUTES
    while True:
        host.sleep(PAUSE_SECONDS)
        try:
            pgbackrest.run(host, "repo-get", "backup/keel/backup.info")
        except Failure as failure:
            if host.monotonic() > deadline:
                raise Failure(
                    f"The repository has been unreadable for {OUTAGE_MINUTES} minutes. "
                    f"Hint: repair it, and try again. {failure}"
                ) from None
            # A server may lock out a client that connects too often.
            host.sleep(5 * PAUSE_SECONDS)
        else:
            return


def fetch(host: Host, name: str, destination: Path) -> bool:
    """Download a file of the log, and return whether the archive has it. Raises Failure."""
    options = ("--no-archive-async", f"--pg1-path={destination.parents[1]}")

    def attempt() -> bool:
        destination.unlink(missing_ok=True)
        # The status 1 means that the archive lacks the file.
        pgbackrest.run(
            host, "archive-get", *options, name, destination, seconds=None, statuses=(0, 1)
        )
        if not destination.exists():
            return False
        size = destination.stat().st_size
        if size == 0 or (size != MB and not name.endswith(".history")):
            raise Failure(f"{name} has arrived with an invalid size.")
        return True

    return repeat(host, attempt)
