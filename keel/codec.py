"""Converts records to JSON and back, guided by their type annotations.

Invariants:
(C1) The size of the input is checked before it is parsed. Duplicate keys, deep nesting, NaN,
     infinity and integers beyond MAX_INTEGER are rejected.
(C2) Strict parsing rejects an unknown field. It is used for messages and signed records. Lenient
     parsing is used for keel's own state files. It keeps an unknown field in the record's
     `extra: Mapping[str, object]`, from where it is written back unchanged. A record without
     `extra` rejects unknown fields in both modes.
(C3) Bytes are written as standard base64, times as RFC 3339 in UTC with a Z, and IPv6 addresses in
     their compressed form. Fields that are None are left out. The entries of `extra` are written
     beside the record's other fields.
(C4) `dumps` is deterministic (sorted keys, no white space), so equal values give equal bytes.
"""

import base64
import functools
import inspect
import json
import math
import re
import types
import typing
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from enum import Enum
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from pathlib import Path
from typing import Any, TypeVar, Union

from msgspec import Struct

from keel.errors import BadValue, StateCorrupt
from keel.record_types import fields_of
from keel.types import FORMATS, Endpoint

T = TypeVar("T")

MAX_DEPTH = 24
MAX_STATE_BYTES = 1 << 20
MAX_INTEGER = 2**64  # etcd's numbers have 64 bits; larger numbers could overflow a calculation


_Reader = Callable[[object, str, bool], Any]


def dumps(value: object) -> bytes:
    """Return the deterministic JSON of a record (C3, C4)."""
    return json.dumps(
        to_json(value), sort_keys=True, separators=(",", ":"), ensure_ascii=True, allow_nan=False
    ).encode()


def loads(cls: type[T], raw: bytes, *, max_bytes: int, strict: bool = True) -> T:
    """Parse bytes into `cls` (C1, C2). Raises BadValue with the path of the first bad value."""
    if len(raw) > max_bytes:
        raise BadValue("", f"the size of {len(raw)} bytes exceeds the limit of {max_bytes} bytes")
    try:
        value = json.loads(raw.decode("utf-8"), object_pairs_hook=_no_duplicates)
    except (ValueError, RecursionError) as error:
        raise BadValue("", "not JSON") from error
    _check_bounds(value)
    return from_json(cls, value, strict=strict)


def read_state(cls: type[T], path: Path, raw: bytes | None) -> T | None:
    """Parse a state file. Returns None if the file is missing; raises StateCorrupt if it is bad."""
    if raw is None:
        return None
    try:
        return loads(cls, raw, max_bytes=MAX_STATE_BYTES, strict=False)
    except BadValue as error:
        raise StateCorrupt(path, error.summary()) from error


def to_json(value: object) -> Any:
    """Convert a tree of records to plain JSON values (C3)."""
    match value:
        case Enum():
            return value.value
        case str() | int() | float() | None:
            return value
        case bytes():
            return base64.b64encode(value).decode()
        case datetime():
            return format_time(value)
        case IPv4Address() | IPv4Network() | IPv6Address() | Endpoint() | Path():
            return str(value)
        case Struct():
            fields = fields_of(value)
            extra = fields.pop("extra", {})
            known = {name: to_json(item) for name, item in fields.items() if item is not None}
            return {**extra, **known}
        case Mapping():
            return {str(key): to_json(item) for key, item in value.items()}
        case tuple() | list():
            return [to_json(item) for item in value]
        case frozenset() | set():
            return sorted(to_json(item) for item in value)
        case _:
            raise TypeError(f"no JSON form for {type(value).__name__}")


def from_json(cls: type[T], value: object, *, path: str = "", strict: bool = True) -> T:
    """Build `cls` from plain JSON values. Raises BadValue with the first bad value's path."""
    kind: Any = cls
    result: T = _reader(kind)(value, path, strict)
    return result


def format_time(when: datetime) -> str:
    """Format a time as RFC 3339 in UTC. Microseconds are left out if they are zero."""
    if when.tzinfo is None:
        raise TypeError("a time without a zone")
    return when.astimezone(UTC).isoformat().replace("+00:00", "Z")


def time_text(when: datetime) -> str:
    """Format a time for people, in whole seconds."""
    return format_time(when.replace(microsecond=0))


def parse_time(text: str) -> datetime:
    """Parse the output of `format_time`. Raises ValueError for any other form."""
    if not re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6})?Z", text):
        raise ValueError("expected a time in the form YYYY-MM-DDTHH:MM:SSZ")
    return datetime.fromisoformat(text)


def _no_duplicates(pairs: list[tuple[str, object]]) -> dict[str, object]:
    mapping = dict(pairs)
    if len(mapping) != len(pairs):
        raise BadValue("", "a JSON object has a duplicate key")
    return mapping


def _check_bounds(value: Any, depth: int = 1) -> None:
    if depth > MAX_DEPTH:
        raise BadValue("", "nested too deeply")
    kind = type(value)
    if kind is dict or kind is list:
        for child in value.values() if kind is dict else value:
            _check_bounds(child, depth + 1)
    elif (kind is int and abs(value) > MAX_INTEGER) or (kind is float and not math.isfinite(value)):
        raise BadValue("", "a number is out of range")


@functools.cache
def _reader(cls: Any) -> _Reader:
    """Return the function (value, path, strict) that builds a `cls`.

    The function is cached, because inspecting annotations takes longer than parsing.
    """
    if cls in _TEXTS:
        return _text_reader(_TEXTS[cls])
    if isinstance(cls, typing.NewType):
        return _reader(cls.__supertype__)
    origin = typing.get_origin(cls)
    options = typing.get_args(cls)
    if origin in (Union, types.UnionType):
        (only,) = set(options) - {type(None)}  # no other union is supported
        read = _reader(only)
        return lambda value, path, strict: None if value is None else read(value, path, strict)
    if origin is frozenset or (origin is tuple and options[1:] == (Ellipsis,)):
        read = _reader(options[0])
        return lambda value, path, strict: origin(
            read(item, f"{path}[{n}]", strict) for n, item in enumerate(_expect(list, value, path))
        )
    if origin in (dict, Mapping):
        read = _reader(options[1])
        return lambda value, path, strict: {
            key: read(item, _join(path, key), strict)
            for key, item in _expect(dict, value, path).items()
        }
    if cls is object:
        return lambda value, _path, _strict: value
    if cls in _KINDS:
        return lambda value, path, _strict: _expect(cls, value, path)
    return _text_reader(cls) if issubclass(cls, Enum) else _record_reader(cls)


def _record_reader(cls: Any) -> _Reader:
    fields = dict(inspect.signature(cls).parameters)
    keeps_extra = fields.pop("extra", None) is not None
    readers = {name: _reader(field.annotation) for name, field in fields.items()}
    optional = {name for name in fields if type(None) in typing.get_args(fields[name].annotation)}
    required = {name for name, field in fields.items() if field.default is field.empty}

    def read(value: object, path: str, strict: bool) -> Any:
        given = _expect(dict, value, path)
        unknown = {key: item for key, item in given.items() if key not in readers}
        if unknown and (strict or not keeps_extra):
            raise BadValue(_join(path, min(unknown)), "unknown field")
        known: dict[str, Any] = {"extra": unknown} if keeps_extra else {}
        for name, read_field in readers.items():
            if name in given:
                known[name] = read_field(given[name], _join(path, name), strict)
            elif name in optional:
                known[name] = None
            elif name in required:
                raise BadValue(_join(path, name), "missing")
        try:
            return cls(**known)
        except ValueError as error:  # raised by the record's __post_init__
            raise BadValue(path, str(error)) from error

    return read


def _text_reader(parse_text: Callable[[str], Any]) -> _Reader:
    def read(value: object, path: str, _strict: bool) -> Any:
        text = _expect(str, value, path)
        try:
            return parse_text(text)
        except ValueError as error:
            raise BadValue(path, str(error)) from error

    return read


def _parse_base64(text: str) -> bytes:
    raw = base64.b64decode(text, validate=True)
    if base64.b64encode(raw).decode() != text:
        raise ValueError("not canonical base64")
    return raw


def _parse_address(text: str) -> IPv6Address:
    address = IPv6Address(text)
    if address.compressed != text:
        raise ValueError("expected an IPv6 address in its compressed form")
    return address


def _expect(cls: type[T], value: Any, path: str) -> T:
    """Check a plain JSON type. A bool does not count as an int, but an int counts as a float."""
    if cls is float and type(value) is int:
        value = float(value)
    if not isinstance(value, cls) or (isinstance(value, bool) and cls is not bool):
        raise BadValue(path, f"expected {_KINDS[cls]}")
    return value


def _join(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key


_KINDS: Mapping[Any, str] = {
    str: "a string",
    bool: "true or false",
    int: "an integer",
    float: "a number",
    dict: "an object",
    list: "a list",
}
_TEXTS: Mapping[Any, Callable[[str], Any]] = {
    **FORMATS,
    bytes: _parse_base64,
    datetime: parse_time,
    Endpoint: Endpoint.parse,
    IPv4Address: IPv4Address,
    IPv4Network: IPv4Network,
    IPv6Address: _parse_address,
}
"""The parser of each type that is written as a string."""
