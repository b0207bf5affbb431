"""The results of checks, in the form of a Monitoring Plugin."""

from __future__ import annotations

from collections.abc import Callable

from .host import Failure, Host

OK, WARNING, CRITICAL, UNKNOWN = range(4)


class Problem(Exception):
    """What is wrong, and the command that helps, unless the text names that already."""

    def __init__(self, state: int, text: str, hint: str = "") -> None:
        super().__init__(f"{text}. Hint: {hint}" if hint else text)
        self.state = state
        self.text = text
        self.hint = hint


def report(host: Host, check: Callable[[], str]) -> int:
    """Print the check's result as one line, and return the exit status."""
    try:
        state, text = OK, check()
    except Problem as problem:
        state, text = problem.state, str(problem)
    except (Failure, OSError) as failure:
        state, text = UNKNOWN, str(failure)
    host.say(" ".join(text.split()))
    return state
