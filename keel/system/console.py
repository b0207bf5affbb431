"""Prints messages and progress on standard error.

On a terminal, messages are wrapped, and the progress line is redrawn in place. Without a terminal,
that line is printed when it changes, and repeated every 15 s.

A command on a terminal is never silent, whatever it waits for: a thread adds the seconds that the
present step has taken. That thread writes nothing after `end`, nor during a question.
"""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TextIO

from keel.ports import Clock
from keel.text import wrapping

HEARTBEAT_SECONDS = 15.0
QUIET_SECONDS = 3.0
"""A step shows its duration once it has taken this long."""
PLAIN_TICK_SECONDS = 8.0
"""The time between two lines on a terminal that cannot redraw a line."""
UNNAMED_STEP = "Working"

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
        self._lock = threading.RLock()
        self._shown: str | None = None
        self._shown_at = self._step_began = clock.monotonic()
        self._is_working = True
        self._is_asking = False

    def say(self, text: str) -> None:
        with self._lock:
            if self._live:  # Without a terminal, the progress line stays, and needs no repetition.
                self.end()
            self._write_lines(text)
            self._begin_step()

    def waiting(self, text: str) -> None:
        with self._lock:
            if text != self._shown:
                self._begin_step()
            elif self._live or self._clock.monotonic() - self._shown_at < HEARTBEAT_SECONDS:
                return
            self._show(text)

    def end(self) -> None:
        with self._lock:
            if self._live and self._shown is not None:
                self.write(_ERASE)
            self._shown = None
            self._is_working = False

    @contextmanager
    def asking(self) -> Iterator[None]:
        self._is_asking = True
        self.end()
        try:
            yield
        finally:
            self._begin_step()
            self._is_asking = False

    def start_ticking(self) -> None:
        """Call `tick` every second from now on, if the stream is a terminal."""
        if not self._stream.isatty():
            return

        def tick_forever() -> None:
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # for the main thread
            while True:
                self._clock.sleep(1.0)
                self.tick()

        threading.Thread(target=tick_forever, daemon=True).start()

    def tick(self) -> None:
        """Show how long the present step has taken."""
        with self._lock:
            now = self._clock.monotonic()
            seconds = now - self._step_began
            last_line = max(self._shown_at, self._step_began)
            is_due = self._live or now - last_line >= PLAIN_TICK_SECONDS
            if self._is_working and not self._is_asking and is_due and seconds >= QUIET_SECONDS:
                self._show(self._shown or UNNAMED_STEP, f" ({seconds:.0f} s)")

    def _begin_step(self) -> None:
        self._step_began = self._clock.monotonic()
        self._is_working = True

    def _show(self, text: str, duration: str = "") -> None:
        if self._live:
            columns = wrapping.columns_of(self._stream) or wrapping.DEFAULT_COLUMNS
            line = _shortened(text, columns - len(duration)) + duration
            self.write(f"{_ERASE}{_DIM}{line}{_PLAIN}" if self._colour else f"{_ERASE}{line}")
        else:
            self._write_lines(text + duration)
        self._shown, self._shown_at = text, self._clock.monotonic()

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
