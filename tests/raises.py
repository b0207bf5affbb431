"""Expecting an error by its rule, its reason or its check, whichever the error's class has."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

import pytest

from keel.results.errors import KeelError, PeerError, PkiRejected, Refused

E = TypeVar("E", bound=KeelError)

NAMED_BY: dict[type[KeelError], str] = {Refused: "rule", PeerError: "reason", PkiRejected: "check"}


@contextmanager
def raises(kind: type[E], name: str) -> Iterator[pytest.ExceptionInfo[E]]:
    """Assert that the block raises this class of error with this name."""
    with pytest.raises(kind) as caught:
        yield caught
    assert getattr(caught.value, NAMED_BY[kind]) == name
