"""The records that other programs import, which the functions of `dataclasses` accept.

They are msgspec.Structs: defining a frozen dataclass takes half a millisecond, and each pass would
define forty.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import TYPE_CHECKING, Any, ClassVar

from msgspec import NODEFAULT, Struct, field, structs

if TYPE_CHECKING:
    from dataclasses import Field


class _FromDataclass:
    """A class attribute that is taken from an equivalent dataclass, made at the first access."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, record: object, cls: Any) -> Any:
        return getattr(_as_dataclass(cls), self._name)


@cache
def _as_dataclass(cls: Any) -> type:
    import dataclasses  # no pass needs it

    fields = []
    for info in sorted(structs.fields(cls), key=lambda info: info.name == "extra"):
        defaults = {"default": info.default, "default_factory": info.default_factory}
        given = {key: value for key, value in defaults.items() if value is not NODEFAULT}
        fields.append((info.name, info.type, dataclasses.field(**given)))
    return dataclasses.make_dataclass(cls.__name__, fields, frozen=True, kw_only=True)


class PublicRecord(Struct, frozen=True, kw_only=True):
    if TYPE_CHECKING:
        __dataclass_fields__: ClassVar[dict[str, Field[Any]]]
    else:
        __dataclass_fields__ = _FromDataclass()
        __dataclass_params__ = _FromDataclass()


class StateRecord(PublicRecord, frozen=True, kw_only=True):
    """A state file's record. `extra` keeps fields that a newer release wrote (keel.codec, C2)."""

    extra: Mapping[str, object] = field(default_factory=dict)
