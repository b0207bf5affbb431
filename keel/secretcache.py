"""A cache for values derived from secrets.

The channel and the worker are long-lived, so they clear it after each answer and each pass.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")

MAX_ENTRIES = 32
"""Entries per function: a pass needs a handful of keys, each a dozen times."""


_caches: list[functools._lru_cache_wrapper[Any]] = []


def cache_until_forgotten(derive: Callable[[bytes], T]) -> Callable[[bytes], T]:
    """A decorator that caches a function of a secret's bytes until `forget`."""
    cached = functools.lru_cache(maxsize=MAX_ENTRIES)(derive)
    _caches.append(cached)
    return cached


def forget() -> None:
    for cache in _caches:
        cache.cache_clear()


def count() -> int:
    return sum(cache.cache_info().currsize for cache in _caches)
