"""Lets a public function see only arguments of the types that it declares.

Python passes any value. etcd would decode a `str` key as base64, "off" would count as true, and a
`timedelta` would be sent as its text. A value that has only one meaning is converted, such as 60.0
or "60" for an int. Any other value is refused.

These values pass unchecked:
* Any object in place of a Protocol, such as a clock.
* None in place of an object. The function fails when it first uses that argument.
* None in place of bytes. etcd reads None as an empty value.
"""

import dataclasses
import numbers
import operator
import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from enum import EnumType
from functools import cache, wraps
from ipaddress import IPv6Address, IPv6Network
from pathlib import Path
from types import FunctionType, NoneType, UnionType
from typing import Any, ParamSpec, TypeVar, Union, get_args, get_origin, get_type_hints

from msgspec import Struct

from keel.errors import BadValue
from keel.record_types import replace

P = ParamSpec("P")
T = TypeVar("T")

_annotations = cache(get_type_hints)


class WrongType(BadValue, TypeError):
    """The message names only the argument's type, because its value may be a secret."""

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
            return _read(name, value, _annotations(function).get(name, object))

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
    """Return the value as the function expects it. Raises WrongType."""
    kind = _bare(annotation)
    if value is None and NoneType in get_args(annotation):
        return None
    origin, inner = get_origin(kind) or kind, get_args(kind)
    if origin in (Sequence, Iterable, frozenset) or inner[1:] == (...,):
        return _read_items(name, value, inner[0])
    if origin is Mapping:
        return _read_mapping(name, value, *inner)
    if _is_simple(kind):
        return _read_simple(name, value, kind)
    if value is None or getattr(origin, "_is_protocol", False):
        return value
    if not isinstance(value, origin):
        raise WrongType(name, origin.__name__, value)
    return _read_fields(name, value, kind) if _is_built_by_callers(kind) else value


def _bare(annotation: Any) -> Any:
    """Return the type without `| None`, and a NewType's base."""
    inner = get_args(annotation)
    if get_origin(annotation) in (Union, UnionType) and inner[1:] == (NoneType,):
        annotation = inner[0]
    return getattr(annotation, "__supertype__", annotation)


def _is_simple(kind: Any) -> bool:
    return kind in _CONVERSIONS or isinstance(kind, EnumType)


def _read_simple(name: str, value: Any, kind: Any) -> object:
    if type(value) is kind:
        return value
    with suppress(TypeError, ValueError, ArithmeticError):
        return _CONVERSIONS[kind](value) if kind in _CONVERSIONS else kind(_only(str, value))
    raise WrongType(name, kind.__name__, value)


def _only(kind: Any, value: Any) -> Any:
    if isinstance(value, bool) or not isinstance(value, kind):  # A bool is also an int.
        raise TypeError
    return value


def _to_bytes(value: Any) -> bytes | None:
    if value is None:
        return None
    return b"" if value == "" else bytes(_only(bytes | bytearray | memoryview, value))


def _to_str(value: Any) -> str:
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    return value if isinstance(value, str) else f"{_only(int, value):d}"


def _to_int(value: Any) -> int:
    number = int(_only(str | numbers.Number, value))
    if not isinstance(value, str) and number != value:
        raise ValueError
    return number


def _to_bool(value: Any) -> bool:
    if value is not None and _only(int, value) not in (0, 1):
        raise ValueError
    return bool(value)


_CONVERSIONS: dict[type, Callable[[Any], object]] = {
    bytes: _to_bytes,
    str: _to_str,
    int: _to_int,
    bool: _to_bool,
    float: lambda value: float(_only(numbers.Number, value)),
    IPv6Address: lambda value: IPv6Address(_only(str, value)),
    IPv6Network: lambda value: IPv6Network(_only(str, value)),
    Path: lambda value: value if isinstance(value, Path) else Path(value),
}
"""Each conversion raises an error for a type that it does not know."""


def _read_items(name: str, items: object, kind: object) -> object:
    is_text = isinstance(items, str | bytes | bytearray | memoryview) and len(items) > 0
    if is_text or not isinstance(items, Collection | Iterator):
        raise WrongType(name, "a list", items)
    read = tuple(_read(f"an item of {name}", item, kind) for item in items)
    if isinstance(items, Collection) and all(map(operator.is_, read, items)):
        return items
    return frozenset(read) if isinstance(items, Set) else read


def _read_mapping(name: str, mapping: object, key_kind: object, value_kind: object) -> object:
    if not isinstance(mapping, Mapping):
        raise WrongType(name, "a dict", mapping)
    read = {
        _read(f"a key of {name}", key, key_kind): _read(f"a value of {name}", value, value_kind)
        for key, value in mapping.items()
    }
    return mapping if read == mapping else read


@cache
def _is_built_by_callers(kind: Any) -> bool:
    """Whether callers construct this record themselves, so that its fields must be checked too.

    Callers construct dataclasses, and Structs that have only simple fields. Any other Struct, such
    as a Node, comes from keel itself.
    """
    if isinstance(kind, type) and issubclass(kind, Struct):
        return all(_is_simple(_bare(field)) for field in kind.__annotations__.values())
    return dataclasses.is_dataclass(kind)


def _read_fields(name: str, record: Any, kind: Any) -> object:
    changes = {}
    for field, field_kind in _annotations(kind).items():
        value = getattr(record, field)
        if (read := _read(f"{name}.{field}", value, field_kind)) is not value:
            changes[field] = read
    return replace(record, **changes) if changes else record
