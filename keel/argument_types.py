"""Refuses an argument that a public function would misread.

Python passes any value. etcd would decode a `str` key as base64, and "off" would count as true.
A value that has only one meaning is converted, such as 60.0 or "60" for an int. Any other value
passes unchanged.
"""

import dataclasses
import operator
from collections.abc import Callable, Collection, Iterable, Sequence, Set
from contextlib import suppress
from enum import EnumType
from functools import cache, wraps
from ipaddress import IPv6Address
from types import FunctionType, NoneType, UnionType
from typing import Any, ParamSpec, TypeVar, Union, get_args, get_origin, get_type_hints

from msgspec import Struct

from keel.errors import BadValue
from keel.record_types import replace

P = ParamSpec("P")
T = TypeVar("T")

_MISREAD: dict[type, tuple[type, ...]] = {
    bytes: (str,),
    str: (bytes,),
    int: (str, bytes),
    bool: (str, bytes),
    IPv6Address: (bytes,),
}
_annotations = cache(get_type_hints)


class WrongType(BadValue, TypeError):
    """The text has no value, because the value may be a secret."""

    code = "wrong-type"

    def __init__(self, name: str, expected: str, value: object) -> None:
        problem = f"expected {expected}, not {type(value).__name__}"
        super().__init__(name, problem, remedy="convert the argument in your program")


def checked(function: Callable[P, T]) -> Callable[P, T]:
    """Compare the arguments of each call with the function's annotations."""
    positional = function.__code__.co_varnames[: function.__code__.co_argcount]
    untyped: Callable[..., T] = function

    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        def read(name: str, value: object) -> object:
            return _read(name, value, _annotations(function).get(name))

        named = {name: read(name, value) for name, value in kwargs.items()}
        rest = args[len(positional) :]
        return untyped(*map(read, positional, args), *rest, **named)

    return call


def checked_methods(cls: type[T]) -> type[T]:
    for name, member in list(vars(cls).items()):
        is_public = name == "__init__" or not name.startswith("_")
        if is_public and isinstance(member, FunctionType):
            setattr(cls, name, checked(member))
    return cls


def _read(name: str, value: Any, annotation: Any) -> object:
    """Return the value as the function expects it, or else unchanged. Raises WrongType."""
    kind = getattr(annotation, "__supertype__", annotation)  # of a NewType
    origin, inner = get_origin(kind), get_args(kind)
    if origin in (Union, UnionType):
        return _read(name, value, inner[0]) if inner[1:] == (NoneType,) else value
    if origin in (Sequence, Iterable, frozenset) or inner[1:] == (...,):
        return _read_items(name, value, inner[0])
    if type(value) is kind and (isinstance(value, Struct) or dataclasses.is_dataclass(value)):
        return _read_fields(name, value, kind)
    return _read_single(name, value, kind)


def _read_single(name: str, value: Any, kind: Any) -> object:
    if kind is bytes and value == "":
        return b""
    if kind is int and isinstance(value, float) and value.is_integer():
        return int(value)
    is_enum = isinstance(kind, EnumType)
    if isinstance(value, str) and (is_enum or kind in (int, IPv6Address)):
        with suppress(ValueError):
            return kind(value)
    if isinstance(value, str if is_enum else _MISREAD.get(kind, ())):
        raise WrongType(name, kind.__name__, value)
    return value


def _read_items(name: str, items: object, kind: object) -> object:
    if isinstance(items, str | bytes) and items:
        raise WrongType(name, "a list", items)
    if not isinstance(items, Collection):  # Reading would use up an iterator.
        return items
    read = tuple(_read(f"an item of {name}", item, kind) for item in items)
    if all(map(operator.is_, read, items)):
        return items
    return frozenset(read) if isinstance(items, Set) else read


def _read_fields(name: str, record: Any, kind: Any) -> object:
    changes = {}
    for field, field_kind in _annotations(kind).items():
        value = getattr(record, field)
        if (read := _read(f"{name}.{field}", value, field_kind)) is not value:
            changes[field] = read
    return replace(record, **changes) if changes else record
