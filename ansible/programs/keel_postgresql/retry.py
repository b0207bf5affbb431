"""Repeats a step that fails for a short time."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from .host import Failure, Host

T = TypeVar("T")


def repeat(host: Host, step: Callable[[], T], *, attempts: int, pause: float) -> T:
    """Return the step's first result. Raises the Failure of the last attempt."""
    for _ in range(attempts - 1):
        try:
            return step()
        except Failure:
            host.sleep(pause)
    return step()
