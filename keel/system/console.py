"""Prints messages and progress on standard error.

On a terminal, messages are wrapped, and the progress line is redrawn in place. Without a terminal,
that line is printed when it changes, and repeated every 15 s.
"""

from contextlib import suppress
from typing import TextIO

from keel import wrapping
from keel.ports import Clock

HEARTBEAT_SECONDS = 15.0

_ERASE = "\r\x1b[K"
_MORE = " ..."
_DIM = "\x1b[2m"
_PLAIN = "\x1b[0m"


class StderrConsole:
    """Pass `live=False` to turn redrawing off if other output is mixed with the progress."""

    def __init__(
        self, clock: Clock, stream: TextIO, *, colour: bool = False, live: bool = True
    ) -> None:
        self._clock = clock
        self._stream = stream
        self._live = live and stream.isatty()
        self._colour = colour
        self._shown: str | None = None
        self._shown_at = 0.0

    def say(self, text: str) -> None:
        if self._live:  # Without a terminal, the progress line stays, and needs no repetition.
            self.end()
        self._write_lines(text)

    def waiting(self, text: str) -> None:
        now = self._clock.monotonic()
        if self._live:
            line = _shortened(text, wrapping.columns_of(self._stream) or wrapping.DEFAULT_COLUMNS)
            self.write(f"{_ERASE}{_DIM}{line}{_PLAIN}" if self._colour else f"{_ERASE}{line}")
        elif text != self._shown or now - self._shown_at >= HEARTBEAT_SECONDS:
            self._write_lines(text)
        else:
            return
        self._shown, self._shown_at = text, now

    def end(self) -> None:
        """Erase the progress line."""
        if self._live and self._shown is not None:
            self.write(_ERASE)
        self._shown = None

    def _write_lines(self, text: str) -> None:
        self.write(f"{wrapping.for_stream(text, self._stream)}\n")

    def write(self, text: str) -> None:
        with suppress(OSError, ValueError):  # a broken stderr must not stop the work
            print(text, end="", file=self._stream, flush=True)


def _shortened(text: str, columns: int) -> str:
    """Only a single line can be redrawn. Its last column stays free for the cursor."""
    if len(text) < columns:
        return text
    room = columns - len(_MORE) - 1
    return wrapping.wrap(text, room)[0][:room] + _MORE
