"""A record with some of its fields changed; its checks run, unlike in msgspec's `replace`."""

from typing import TypeVar

from keel.record_types import fields_of

T = TypeVar("T")


def replace(record: T, /, **changes: object) -> T:
    return type(record)(**fields_of(record) | changes)
