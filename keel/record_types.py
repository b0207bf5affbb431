"""The two kinds of record. Public records are dataclasses; private records are msgspec.Structs.

A pass defines hundreds of record classes when it starts, and a Struct is much faster to define.
"""

import dataclasses
from collections.abc import Mapping
from typing import Any, TypeVar, dataclass_transform

from msgspec import Struct, field, structs

T = TypeVar("T")


@dataclass_transform(frozen_default=True, kw_only_default=True)
def public_record(cls: type[T]) -> type[T]:
    """Turn the class into a frozen, keyword-only dataclass."""
    return dataclasses.dataclass(frozen=True, kw_only=True)(cls)


def fields_of(record: Any) -> dict[str, Any]:
    names = record.__struct_fields__ if isinstance(record, Struct) else record.__dataclass_fields__
    return {name: getattr(record, name) for name in names}


def replace(record: T, /, **changes: object) -> T:
    """Return a copy of a record of either kind, with the given fields changed."""
    if isinstance(record, Struct):
        return structs.replace(record, **changes)
    return type(record)(**fields_of(record) | changes)


class StateRecord(Struct, frozen=True, kw_only=True):
    """A state file's record. `extra` keeps fields that a newer release wrote (keel.codec)."""

    extra: Mapping[str, object] = field(default_factory=dict)
