"""Deterministic time and randomness: one world clock, and a possibly wrong clock for each node."""

import heapq
import itertools
import math
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from keel.values.types import Secret

START = datetime(2026, 1, 1, tzinfo=UTC)
PLAYED_OUT_SECONDS = 900.0


class VirtualClock:
    """The true time. Sleeping runs the events that become due, each at its own time."""

    def __init__(self, start: datetime = START) -> None:
        self._start = start
        self._elapsed = 0.0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = 0
        self._target = 0.0
        """When the current sleep ends."""
        self._stands_still = False

    def now(self) -> datetime:
        return self._start + timedelta(seconds=self._elapsed)

    def monotonic(self) -> float:
        return self._elapsed

    def sleep(self, seconds: float) -> None:
        if self._stands_still:
            return
        # Rounding must not swallow a tiny sleep, because a loop may be waiting for its deadline.
        step = max(seconds, math.ulp(self._elapsed)) if seconds > 0 else 0.0
        self._target = target = self._elapsed + step
        while self._events and self._events[0][0] <= target:
            due, _, event = heapq.heappop(self._events)
            self._elapsed = max(self._elapsed, due)
            event()
        self._elapsed = max(self._elapsed, target)

    @contextmanager
    def standing_still(self) -> Iterator[None]:
        """A sleep takes no time, as for a thread whose waits delay no other thread."""
        self._stands_still = True
        try:
            yield
        finally:
            self._stands_still = False

    def leap(self, seconds: float) -> None:
        """Jump ahead without running any event; pending events are postponed by as much."""
        self._elapsed += seconds
        self._events = [(due + seconds, number, event) for due, number, event in self._events]

    def after(self, seconds: float, event: Callable[[], None]) -> None:
        """Run `event` once that many seconds have passed."""
        self._order += 1
        heapq.heappush(self._events, (self._elapsed + seconds, self._order, event))

    def every(self, seconds: float, event: Callable[[], None]) -> None:
        """Run `event` periodically, as a timer unit does. A long sleep runs it only during its last
        PLAYED_OUT_SECONDS."""

        self.after(seconds, partial(self._run_again, seconds, event))

    def _run_again(self, seconds: float, event: Callable[[], None]) -> None:
        self.every(seconds, event)
        if self._target - self._elapsed <= PLAYED_OUT_SECONDS:
            event()


class NodeClock:
    """The Clock of one node: the true time plus the error of its wall clock."""

    def __init__(self, world: VirtualClock) -> None:
        self.world = world
        self.wrong_by = timedelta()
        self.booted = 0.0
        """When the node last booted, by the world's monotonic clock."""

    def now(self) -> datetime:
        return self.world.now() + self.wrong_by

    def monotonic(self) -> float:
        return self.world.monotonic() - self.booted

    def sleep(self, seconds: float) -> None:
        self.world.sleep(seconds)


class SeededChance:
    """A seeded stand-in for SystemRandom."""

    def __init__(self, seed: int | str = 0) -> None:
        self._random = random.Random(seed)

    def bytes(self, size: int) -> bytes:
        return self._random.randbytes(size)

    @staticmethod
    def rsa_key(bits: int) -> Secret:
        """A different key each time, from precomputed primes: finding them takes seconds."""
        p, q = next(_PAIRS)
        assert (p * q).bit_length() == bits
        d = pow(EXPONENT, -1, (p - 1) * (q - 1))
        numbers = rsa.RSAPrivateNumbers(
            p=p,
            q=q,
            d=d,
            dmp1=rsa.rsa_crt_dmp1(d, p),
            dmq1=rsa.rsa_crt_dmq1(d, q),
            iqmp=rsa.rsa_crt_iqmp(p, q),
            public_numbers=rsa.RSAPublicNumbers(EXPONENT, p * q),
        )
        made = numbers.private_key(unsafe_skip_rsa_key_validation=True)
        return Secret(
            made.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
        )


EXPONENT = 65537
_PRIMES = [int(line, 16) for line in Path(__file__).with_name("primes.txt").read_text().split()]
_PAIRS = itertools.cycle(itertools.combinations(_PRIMES, 2))
