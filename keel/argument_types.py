"""Refuses an argument that a public function would misread.

Python passes any value. etcd would decode a `str` key as base64, and "off" would count as true.
Only the types for which another value can pass unnoticed are checked.
"""

import dataclasses
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from enum import EnumType
from functools import cache, partial, wraps
from ipaddress import IPv6Address
from os import PathLike
from types import FunctionType, NoneType, UnionType
from typing import Any, ParamSpec, TypeVar, Union, get_args, get_origin, get_type_hints

from msgspec import Struct

from keel.errors import BadValue

P = ParamSpec("P")
T = TypeVar("T")

_ACCEPTED: dict[type, tuple[type, ...]] = {
    bytes: (bytes, bytearray, memoryview),
    str: (str, PathLike),
    int: (int,),
    bool: (int, NoneType),
    IPv6Address: (IPv6Address,),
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
        read = partial(_read, _annotations(function))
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


def _read(annotations: Mapping[str, Any], name: str, value: object) -> object:
    """Convert the two kinds of text that have only one meaning. etcd writes numbers as text."""
    kind = annotations.get(name)
    if kind is int and isinstance(value, str) and value.isdecimal():
        return int(value)
    if kind is bytes and value == "":
        return b""
    _check(name, value, kind)
    return value


def _check(name: str, value: object, annotation: Any) -> None:
    kind = getattr(annotation, "__supertype__", annotation)  # of a NewType
    origin = get_origin(kind)
    if origin in (Union, UnionType):
        first, *rest = get_args(kind)
        if value is not None and rest == [NoneType]:
            _check(name, value, first)
    elif origin in (Sequence, Iterable, frozenset) or get_args(kind)[1:] == (...,):
        _check_items(name, value, get_args(kind)[0])
    elif kind in _ACCEPTED or isinstance(kind, EnumType):
        if not isinstance(value, _ACCEPTED.get(kind, kind)):
            raise WrongType(name, kind.__name__, value)
    elif type(value) is kind and (isinstance(value, Struct) or dataclasses.is_dataclass(value)):
        for field, field_kind in _annotations(kind).items():
            _check(f"{name}.{field}", getattr(value, field), field_kind)


def _check_items(name: str, items: object, kind: object) -> None:
    if isinstance(items, str | bytes):
        raise WrongType(name, "a list", items)
    if isinstance(items, Collection):  # A check would use up an iterator.
        for item in items:
            _check(f"an item of {name}", item, kind)
