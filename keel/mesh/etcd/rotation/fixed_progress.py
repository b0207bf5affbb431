"""Shows one fixed line of progress in place of the lines that a nested flow would show."""

from contextlib import AbstractContextManager

from keel.ports import Console, Host
from keel.values.record_types import replace


class _FixedConsole:
    def __init__(self, console: Console, line: str) -> None:
        self._console = console
        self._line = line

    def say(self, text: str) -> None:
        self._console.say(text)

    def waiting(self, text: str) -> None:  # noqa: ARG002
        self._console.waiting(self._line)

    def end(self) -> None:
        self._console.end()

    def asking(self) -> AbstractContextManager[None]:
        return self._console.asking()


def showing(host: Host, line: str) -> Host:
    """Return a host that shows `line` whenever a flow reports progress."""
    return replace(host, console=_FixedConsole(host.console, line))
