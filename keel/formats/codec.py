"""Converts records to JSON and back, guided by their type annotations.

Invariants:
(C1) The size of the input is checked before it is parsed. Duplicate keys, deep nesting, NaN,
     infinity and integers beyond MAX_INTEGER are rejected.
(C2) The reader chooses what happens to an unknown field (`Unknown`). It is refused by default.
(C3) Bytes are written as standard base64, times as RFC 3339 in UTC with a Z, and IPv6 addresses in
     their compressed form. A field that is None is left out, so None must be its default. The
     entries of `extra` are written beside the record's other fields.
(C4) `dumps` is deterministic (sorted keys, no white space), so equal values give equal bytes.
"""

import base64
import json
import math
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from enum import Enum, auto
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from pathlib import Path
from typing import Any, TypeVar

from msgspec import Struct, ValidationError, convert

from keel.results.errors import BadValue, StateCorrupt
from keel.values.record_types import fields_of
from keel.values.types import Endpoint

T = TypeVar("T")

MAX_DEPTH = 24
MAX_STATE_BYTES = 1 << 20
MAX_INTEGER = 2**64  # etcd's numbers have 64 bits; larger numbers could overflow a calculation

_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6})?Z")


class Unknown(Enum):
    """What happens to a field that the record lacks."""

    REFUSE = auto()  # for requests, and for signed records, which all members must judge alike
    IGNORE = auto()  # for answers, which may be from a later release
    KEEP = auto()
    """For state files. The field is kept in `extra: Mapping[str, object]`, from where it is written
    back unchanged. A record without `extra` refuses the field."""


def dumps(value: object) -> bytes:
    """Return the deterministic JSON of a record (C3, C4)."""
    return json.dumps(
        to_json(value), sort_keys=True, separators=(",", ":"), ensure_ascii=True, allow_nan=False
    ).encode()


def loads(cls: type[T], raw: bytes, *, max_bytes: int, unknown: Unknown = Unknown.REFUSE) -> T:
    """Parse bytes into `cls` (C1, C2). Raises BadValue with the path of the first bad value."""
    if len(raw) > max_bytes:
        raise BadValue("", f"the size of {len(raw)} bytes exceeds the limit of {max_bytes} bytes")
    try:
        value = json.loads(raw.decode("utf-8"), object_pairs_hook=_no_duplicates)
    except (ValueError, RecursionError) as error:
        raise BadValue("", "not JSON") from error
    _check_bounds(value)
    return from_json(cls, value, unknown=unknown)


def read_state(cls: type[T], path: Path, raw: bytes | None) -> T | None:
    """Parse a state file. Returns None if the file is missing; raises StateCorrupt if it is bad."""
    if raw is None:
        return None
    try:
        return loads(cls, raw, max_bytes=MAX_STATE_BYTES, unknown=Unknown.KEEP)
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


def from_json(
    cls: type[T], value: object, *, path: str = "", unknown: Unknown = Unknown.REFUSE
) -> T:
    """Build `cls` from plain JSON values. Raises BadValue with the first bad value's path."""
    try:
        record = convert(value, cls, dec_hook=_parse_text)
    except (ValidationError, UnicodeEncodeError) as error:  # JSON can spell a lone surrogate.
        # msgspec has the path only in the text of its error.
        problem, _, at = str(error).partition(" - at `$")
        where = (path + at.removesuffix("`")).removeprefix(".")
        if missing := re.fullmatch("Object missing required field `(.*)`", problem):
            raise BadValue(_join(where, missing[1]), "missing") from error
        raise BadValue(where, problem) from error
    _compare(record, value, path, unknown)
    return record


def format_time(when: datetime) -> str:
    """Format a time as RFC 3339 in UTC. Microseconds are left out if they are zero."""
    if when.tzinfo is None:
        raise TypeError("a time without a zone")
    return when.astimezone(UTC).isoformat().replace("+00:00", "Z")


def time_text(when: datetime) -> str:
    """Format a time for people, in whole seconds."""
    return format_time(when.replace(microsecond=0))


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


def _compare(value: Any, given: Any, path: str, unknown: Unknown) -> None:
    """Check what msgspec has ignored in `given`: unknown fields (C2), and other spellings (C3)."""
    match value:
        case bytes() if to_json(value) != given:
            raise BadValue(path, "not canonical base64")
        case datetime() if not _TIME.fullmatch(given):
            raise BadValue(path, "expected a time in the form YYYY-MM-DDTHH:MM:SSZ")
        case tuple() | list():
            for number, item in enumerate(value):
                _compare(item, given[number], f"{path}[{number}]", unknown)
        case dict():
            for key, item in value.items():
                _compare(item, given[key], _join(path, key), unknown)
        case Struct():
            fields = fields_of(value)
            extra = fields.pop("extra", None)
            for key, item in given.items():
                if key in fields:
                    _compare(fields[key], item, _join(path, key), unknown)
                elif unknown is Unknown.KEEP and extra is not None and key != "extra":
                    extra[key] = item
                elif unknown is not Unknown.IGNORE:
                    raise BadValue(_join(path, key), "unknown field")
        case _:
            pass


def _parse_text(cls: type, value: object) -> object:
    """Build a type that msgspec does not know."""
    if cls is object:
        return value
    if not isinstance(value, str):
        raise TypeError("expected a string")
    return _TEXTS[cls](value)


def _parse_address(text: str) -> IPv6Address:
    address = IPv6Address(text)
    if address.compressed != text:
        raise ValueError("expected an IPv6 address in its compressed form")
    return address


def _join(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key


_TEXTS: Mapping[Any, Callable[[str], Any]] = {
    Endpoint: Endpoint.parse,
    IPv4Address: IPv4Address,
    IPv4Network: IPv4Network,
    IPv6Address: _parse_address,
}
"""The parser of each type that is written as a string."""
