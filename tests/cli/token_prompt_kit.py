"""Helpers that test_token_prompt.py shares with other tests."""

import os
import pty
import select
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

from tests.cli.golden_kit import parse
from tests.cli.typed import streams

GOLDEN = Path(__file__).parent.parent / "golden" / "invite.txt"
TOKEN = next(
    line for part in parse(GOLDEN.read_text())[1] for line in part.body if line.startswith("keel1.")
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Terminal:
    """Both ends of a terminal. The program's end serves as its standard streams."""

    operator: int
    stdin: TextIO

    def shown(self):
        """Return the output that the operator has seen so far."""
        seen = b""
        while select.select([self.operator], [], [], 0)[0]:
            seen += os.read(self.operator, 4096)
        return seen


@contextmanager
def terminal():
    operator, program = pty.openpty()
    with (
        open(program, encoding="utf-8", errors="replace", closefd=False) as stdin,
        open(program, "w", encoding="utf-8") as stderr,
        streams(stdin, stderr),
    ):
        yield Terminal(operator=operator, stdin=stdin)
    os.close(operator)
