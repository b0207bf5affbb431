"""Copying a record with changed fields. Unlike msgspec's `replace`, this runs its checks."""

from typing import TypeVar

from keel.record_types import fields_of

T = TypeVar("T")


def replace(record: T, /, **changes: object) -> T:
    return type(record)(**fields_of(record) | changes)
