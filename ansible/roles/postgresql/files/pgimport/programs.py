"""Runs PostgreSQL's programs.

Invariants:
* A program is stopped before it fills the disk, which would stop the cluster's commits.
* A program dies with the import, even after SIGKILL.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

HOME = Path("/var/lib/postgresql")
WORK = HOME / "keel-import"
"""Has the dump from another server while an import runs."""
MB = 1024**2
RESERVE_MB = 512
PROGRESS_SECONDS = 10
SHOWN_BYTES = 2000
HINTS = {
    "is not available": "add the extension's package to postgresql_packages, and run the playbook",
    "locale name": "add locales-all to postgresql_packages, and run the playbook",
    'ERROR:  role "': "create that user, or give --users the output of `pg_dumpall --roles-only`",
    "unsupported version": "make the dump with a pg_dump that is not newer than this cluster",
    "version mismatch": "use a cluster whose PostgreSQL is at least as new as that server's",
    "end of file": "the dump is incomplete, so copy or make it again",
    'tablespace "': "make the dump with `pg_dump --format custom`, whose tablespaces are ignored",
    'ERROR:  collation "': "add locales-all to postgresql_packages, and run the playbook",
    "permission denied for": "connect as a superuser, or as a member of pg_read_all_data",
    "row-level security": "connect as a superuser, or as a user with BYPASSRLS",
    'ERROR:  relation "': "dump the whole database, without --clean and --data-only",
}
"""The advice for a text in a program's error."""


class Failure(Exception):
    """The text is for the operator, and has no secret."""


def say(text: str) -> None:
    print(text, flush=True)  # noqa: T201


def version() -> str:
    return Path(__file__).parent.with_name("version").read_text().strip()


def require_room(megabytes: int = 0) -> None:
    for directory in (HOME, HOME / version() / "keel"):
        free, needed = shutil.disk_usage(directory).free // MB, megabytes + RESERVE_MB
        if free < needed:
            raise Failure(
                f"{directory} has {free} MB free, and the import needs at least {needed} MB. "
                "Hint: make room on every host."
            )


@contextmanager
def started(
    *argv: str | Path, stdin: IO[bytes] | None = None, stdout: int = subprocess.PIPE
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a program, and require its success after the block. Raises Failure."""
    environment = {"PATH": f"/usr/lib/postgresql/{version()}/bin:/usr/bin", "LC_ALL": "C.UTF-8"}
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(
            ["/usr/bin/setpriv", "--pdeathsig=KILL", *argv],
            stdin=stdin or subprocess.DEVNULL,
            stdout=stdout,
            stderr=errors,
            env=environment,
        ) as process,
    ):
        try:
            yield process
            process.wait()
        finally:
            process.kill()
        errors.seek(max(0, errors.seek(0, os.SEEK_END) - SHOWN_BYTES))
        messages = errors.read().decode(errors="replace").strip()
    if process.returncode != 0:
        hints = [f"Hint: {hint}." for text, hint in HINTS.items() if text in messages]
        raise Failure("\n".join([messages or f"{argv[0]} was killed.", *hints[:1]]))
    if messages:
        say(messages)


def output(*argv: str | Path, stdin: IO[bytes] | None = None) -> bytes:
    with started(*argv, stdin=stdin) as process:
        return process.communicate()[0]


def run(*argv: str | Path, stdin: IO[bytes] | None = None, written: Callable[[], int]) -> None:
    """Run a program that writes much. `written` returns its bytes so far. Raises Failure."""
    shown = time.monotonic()
    with started(*argv, stdin=stdin, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            time.sleep(0.2)
            require_room()
            if time.monotonic() - shown > PROGRESS_SECONDS:
                say(f"  {written() // MB} MB")
                shown = time.monotonic()
