"""What keel's records, which are msgspec's Structs, have in common."""

from collections.abc import Mapping
from typing import Any, TypeVar

from msgspec import Struct, field, structs

T = TypeVar("T", bound=Struct)

fields_of = structs.asdict


def replace(record: T, /, **changes: Any) -> T:
    """Return a copy with these fields changed. msgspec 0.19 would skip the record's own checks."""
    return type(record)(**fields_of(record) | changes)


class StateRecord(Struct, frozen=True, kw_only=True):
    """A state file's record. `extra` keeps the fields of a newer release (keel.formats.codec)."""

    extra: Mapping[str, object] = field(default_factory=dict)
