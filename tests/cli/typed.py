"""Fake standard streams for commands that prompt or that print to a terminal."""

import io
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

import pytest


class Typed(io.StringIO):
    def isatty(self) -> bool:
        return True


def piped(raw: bytes) -> TextIO:
    """Standard input as a pipe with these bytes."""
    return io.TextIOWrapper(io.BytesIO(raw), "utf-8", errors="replace", newline="\n")


@contextmanager
def streams(stdin: TextIO, stderr: TextIO | None = None) -> Iterator[None]:
    """Replace the process's standard streams inside the block."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("sys.stdin", stdin)
        patch.setattr("sys.stderr", stderr or io.StringIO())
        yield
