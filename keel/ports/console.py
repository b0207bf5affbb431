"""Messages for the person who runs a command. A service's messages go to the journal."""

from contextlib import AbstractContextManager
from typing import Protocol


class Console(Protocol):
    def say(self, text: str) -> None:
        """Print a permanent line."""

    def waiting(self, text: str) -> None:
        """Show progress. On a terminal the next message replaces this line."""

    def end(self) -> None:
        """Erase the progress line. The terminal is left alone until the next message."""

    def asking(self) -> AbstractContextManager[None]:
        """Leave the terminal alone while the operator may be typing: at a question, or for a file
        that may be a terminal or the pipe from another program."""
