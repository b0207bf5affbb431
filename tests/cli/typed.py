"""A terminal for what asks: with what an operator types, or to show something at."""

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
    """These are the process's own meanwhile."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("sys.stdin", stdin)
        patch.setattr("sys.stderr", stderr or io.StringIO())
        yield
