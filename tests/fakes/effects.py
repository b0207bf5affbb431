"""Counts the effects of a fake node, and crashes the node between two of them.

Every effect, including each disk operation, first calls `Effects.happen`. A kill test counts the
effects of a run without a crash, and then repeats the run with a crash before each of them. `Crash`
is a BaseException, because no handler runs in a real crash. After it is raised, cleanup code has no
effect either.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field


class Crash(BaseException):
    """The node died here; only the test catches it."""


@dataclass
class Effects:
    """The effects of a node since its last start, in order."""

    crash_at: int | None = None
    """Die just before the effect with this number, counted from 0."""
    crash_on: Callable[[str], bool] | None = None
    """Die just before the first effect whose text satisfies this."""
    done: list[str] = field(default_factory=list)
    crashed_before: str | None = None

    @property
    def dead(self) -> bool:
        return self.crashed_before is not None

    def happen(self, text: str) -> None:
        """Record an effect, or crash instead of it."""
        if self.crashed_before is not None:
            raise Crash(f"already dead, before {self.crashed_before}")
        if self.crash_at == len(self.done) or (self.crash_on is not None and self.crash_on(text)):
            self.crashed_before = text
            raise Crash(text)
        self.done.append(text)


@dataclass(frozen=True, slots=True)
class CrashPoint:
    """The point before the effect `number`. `text` describes that effect in a run without a
    crash."""

    number: int
    text: str


def crash_points(clean: Effects, *, start: int = 0) -> Iterator[CrashPoint]:
    """Yield the crash points of a run, from the effect `start` on.

    A test sets `crash_at` to the point's number, and must then assert that `crashed_before` is the
    point's text.
    """
    for number, text in enumerate(clean.done):
        if number >= start:
            yield CrashPoint(number, text)
