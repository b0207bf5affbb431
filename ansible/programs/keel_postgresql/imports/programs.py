"""Runs PostgreSQL's programs.

Invariants:
* A program of `run` is stopped before it fills the disk, which would stop the cluster's commits.
* A program dies with the import, even after SIGKILL.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from keel_postgresql.host import MB, Done, Failure, Host

from .hints import hint_for

RESERVE_MB = 512
PROGRESS_SECONDS = 10
SHOWN_CHARACTERS = 2000


def work(host: Host) -> Path:
    """Return the directory that has the dump from another server while an import runs."""
    return host.layout.home / "keel-import"


def connection_string(keywords: Mapping[str, str]) -> str:
    """Return libpq's keywords as one argument for a program."""
    escaped = {name: re.sub(r"(['\\])", r"\\\1", value) for name, value in keywords.items()}
    return " ".join(f"{name}='{value}'" for name, value in escaped.items())


def require_room(host: Host, megabytes: int = 0) -> None:
    for directory in (host.layout.home, host.layout.data):
        free, needed = host.disk(directory).free // MB, megabytes + RESERVE_MB
        if free < needed:
            raise Failure(
                f"{directory} has {free} MB free, and the import needs at least {needed} MB. "
                "Hint: make room on every host."
            )


def require_success(host: Host, program: str | Path, done: Done) -> None:
    """Show the warnings of a program that has succeeded. Raises Failure."""
    messages = done.errors[-SHOWN_CHARACTERS:].strip()
    if done.status != 0:
        text = messages or f"{program} was killed."
        raise Failure(f"{text}\n{hint_for(done.errors)}".strip())
    if messages:
        host.say(messages)


@contextmanager
def started(host: Host, *argv: str | Path, stdin: IO[bytes]) -> Iterator[IO[bytes]]:
    """Yield a program's output, and require its success after the block. Raises Failure."""
    with host.stream(*argv, stdin=stdin) as stream:
        yield stream.output
        done = stream.finish()
    require_success(host, argv[0], done)


def output(host: Host, *argv: str | Path) -> str:
    done = host.run(*argv, seconds=None)
    require_success(host, argv[0], done)
    return done.output


def run(
    host: Host, *argv: str | Path, stdin: str | IO[bytes] = "", written: Callable[[], int]
) -> None:
    """Run a program that writes much. `written` returns its bytes so far. Raises Failure."""
    shown = host.monotonic()

    def watch() -> None:
        nonlocal shown
        require_room(host)
        if host.monotonic() - shown > PROGRESS_SECONDS:
            host.say(f"  {written() // MB} MB")
            shown = host.monotonic()

    require_success(host, argv[0], host.run(*argv, stdin=stdin, seconds=None, watch=watch))
