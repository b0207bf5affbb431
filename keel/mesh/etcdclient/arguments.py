"""Reads the arguments that other programs pass to the client.

etcd would decode a `str` key as base64, and a `timedelta` would be sent as its text. A value with
only one meaning is converted, such as 60.0 or "60" for a number.
"""

from ipaddress import IPv6Address
from typing import Any, TypeVar

import msgspec

from keel.results.errors import BadValue

T = TypeVar("T")


class WrongType(BadValue, TypeError):
    """The message names only the argument's type, because its value may be a secret."""

    code = "wrong-type"


def read(name: str, value: Any, kind: type[T]) -> T:
    is_number = isinstance(value, float) or (isinstance(value, str) and value.isdecimal())
    try:
        strict = kind is not int or not is_number  # Otherwise the ID "8e9" would be a number.
        return msgspec.convert(value, kind, strict=strict, builtin_types=(bytes,))
    except msgspec.ValidationError as error:
        problem = f"expected {kind.__name__}, not {type(value).__name__}"
        raise WrongType(name, problem, remedy="convert the argument in your program") from error


def ipv6_address(name: str, value: Any) -> IPv6Address:
    try:
        return IPv6Address(str(value))
    except ValueError as error:
        remedy = 'pass the overlay address of a member, or "::1" for this node'
        raise BadValue(name, "expected an IPv6 address", remedy=remedy) from error


def number(name: str, value: Any) -> str:
    """The gateway takes a 64-bit number as text."""
    return str(read(name, value, int))
