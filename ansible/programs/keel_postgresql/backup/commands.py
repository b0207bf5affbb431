"""Runs a program, and turns its errors into one line for the operator."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from keel_postgresql.host import Failure, Host

PREAMBLE = re.compile(
    r"unable to find a valid repository:|raised from local-\d+ protocol:"
    r"|archive-push command encountered error\(s\):|unable to get \w+:(?=\n)"
)
"""What pgBackRest prints before the cause of an error."""


def run(
    host: Host,
    *argv: str | Path,
    seconds: float | None = 90,
    watch: Callable[[], None] | None = None,
    statuses: tuple[int, ...] = (0,),
) -> str:
    """Run a program as the user postgres, and return its output. Raises Failure."""
    done = host.run(*argv, seconds=seconds, watch=watch)
    if done.status not in statuses:
        raise Failure(f"{Path(argv[0]).name} failed: {first_error(done.errors + done.output)}")
    return done.output


def first_error(output: str) -> str:
    """Return one line, because the following lines may quote requests or statements."""
    output = PREAMBLE.sub("", output)
    lines = re.split(r"ERROR: (?:\[\d+\]:)?", output, maxsplit=1)[-1].strip().splitlines()
    if not lines:
        return "no message."
    # keel shows 300 characters of a check, and the cause stands after the file's long name.
    line = re.sub(r"-[0-9a-f]{40}[\w.]*", "", lines[0])
    return line[:500].rstrip(".:") + "."
