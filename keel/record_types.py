"""The two kinds of record. Public records are dataclasses; private records are msgspec.Structs.

A pass defines hundreds of record classes when it starts, and a Struct is much faster to define.
"""

import dataclasses
from collections.abc import Mapping
from typing import Any, TypeVar, dataclass_transform

from msgspec import Struct, field, structs

T = TypeVar("T")

_GENERATED = ("__dataclass_params__", "__dataclass_fields__", "__init__")


@dataclass_transform(frozen_default=True, kw_only_default=True)
def public_record(cls: type[T]) -> type[T]:
    """Turn the class into a frozen, keyword-only dataclass.

    All public records share their methods, except `__init__`. The fields and `__init__` are
    generated when the class is first instantiated or inspected, because a command uses few of the
    records that it imports.
    """
    # `dataclasses.dataclass` gets a private copy of the class. So the class itself is never half
    # built, and needs no lock: two threads at worst generate the same attributes twice.
    body = {
        **vars(cls),
        "__annotations__": cls.__annotations__,
        "__qualname__": cls.__qualname__,
        "__doc__": cls.__doc__ or cls.__name__,  # a generated docstring is slow
    }
    for name, value in body.items():
        if isinstance(value, dataclasses.Field):
            delattr(cls, name)
    shared = {
        "__doc__": body["__doc__"],
        "__match_args__": (),
        "__eq__": _eq,
        "__hash__": _hash,
        "__repr__": _repr,
        "__setattr__": _setattr,
        "__delattr__": _delattr,
    }
    deferred = {name: _Deferred(cls, body, name) for name in _GENERATED}
    for name, value in (shared | deferred).items():
        setattr(cls, name, value)
    return cls


class _Deferred:
    """A placeholder for a generated attribute. The first read generates all these attributes."""

    def __init__(self, record_type: type, body: dict[str, Any], name: str) -> None:
        self._record_type = record_type
        self._body = body
        self._name = name

    def __get__(self, record: object, owner: type | None = None) -> Any:
        cls = self._record_type
        copy = type(cls.__name__, cls.__bases__, self._body)
        dataclasses.dataclass(frozen=True, kw_only=True, eq=False, repr=False)(copy)
        for name in _GENERATED:
            setattr(cls, name, getattr(copy, name))
        value = getattr(copy, self._name)
        return value.__get__(record, owner) if self._name == "__init__" else value


def _setattr(record: object, name: str, value: object) -> None:
    if _is_frozen(record, name):
        raise dataclasses.FrozenInstanceError(f"cannot assign to field {name!r}")
    object.__setattr__(record, name, value)


def _delattr(record: object, name: str) -> None:
    if _is_frozen(record, name):
        raise dataclasses.FrozenInstanceError(f"cannot delete field {name!r}")
    object.__delattr__(record, name)


def _is_frozen(record: Any, name: str) -> bool:
    """As in any frozen dataclass, only a subclass may have attributes besides the fields."""
    is_subclass = vars(type(record)).get("__setattr__") is not _setattr
    return not is_subclass or name in record.__dataclass_fields__


def _eq(record: object, other: object) -> Any:
    return fields_of(record) == fields_of(other) if type(other) is type(record) else NotImplemented


def _hash(record: object) -> int:
    return hash(tuple(fields_of(record).values()))


def _repr(record: object) -> str:
    fields = ", ".join(f"{name}={value!r}" for name, value in fields_of(record).items())
    return f"{type(record).__qualname__}({fields})"


def fields_of(record: Any) -> dict[str, Any]:
    names = record.__struct_fields__ if isinstance(record, Struct) else record.__dataclass_fields__
    return {name: getattr(record, name) for name in names}


def replace(record: T, /, **changes: object) -> T:
    """Return a copy of a record of either kind, with the given fields changed."""
    if isinstance(record, Struct):
        return structs.replace(record, **changes)
    return type(record)(**fields_of(record) | changes)


class StateRecord(Struct, frozen=True, kw_only=True):
    """A state file's record. `extra` keeps fields that a newer release wrote (keel.codec, C2)."""

    extra: Mapping[str, object] = field(default_factory=dict)
