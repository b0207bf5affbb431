"""The clock, and the deadlines and loops that are built on it."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Protocol

from msgspec import Struct

PROGRESS_SECONDS = 2.0


class Clock(Protocol):
    def now(self) -> datetime:
        """The wall clock, in UTC. It may be wrong, and it may jump."""

    def monotonic(self) -> float:
        """Seconds since boot, including any suspend. Deadlines and ages use this clock."""

    def sleep(self, seconds: float) -> None:
        """Wait. Returns at once if `seconds` is not positive."""


class Deadline(Struct, frozen=True):
    """A moment on the monotonic clock. Steps that get the same deadline share one timeout."""

    at: float

    @classmethod
    def after(cls, clock: Clock, seconds: float) -> Deadline:
        return cls(clock.monotonic() + seconds)

    def remaining(self, clock: Clock) -> float:
        return max(0.0, self.at - clock.monotonic())

    def timeout(self, clock: Clock) -> float:
        """The time left, as a socket's timeout. Raises TimeoutError instead of returning zero,
        which would make the socket non-blocking."""
        if not (left := self.remaining(clock)):
            raise TimeoutError
        return left

    def passed(self, clock: Clock) -> bool:
        return self.remaining(clock) <= 0.0


def attempts(clock: Clock, seconds: float, *, pause: float) -> Iterator[None]:
    """Drive a polling loop: yield at once, and again after each pause until the timeout."""
    deadline = Deadline.after(clock, seconds)
    yield
    while not deadline.passed(clock):
        clock.sleep(pause)
        yield


class Pace:
    """Limits how often a long loop reports progress. Without a terminal, each report is a line."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last = clock.monotonic()

    def due(self) -> bool:
        """True once every PROGRESS_SECONDS."""
        now = self._clock.monotonic()
        if now - self._last < PROGRESS_SECONDS:
            return False
        self._last = now
        return True
