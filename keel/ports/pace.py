"""Limits how often a long loop reports its progress."""

from keel.ports import Clock

SECONDS = 2.0


class Pace:
    """Without a terminal every progress message is a line of its own."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last = clock.monotonic()

    def due(self) -> bool:
        """True once every SECONDS."""
        now = self._clock.monotonic()
        if now - self._last < SECONDS:
            return False
        self._last = now
        return True
