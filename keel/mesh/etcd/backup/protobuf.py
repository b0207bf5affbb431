"""Decodes the protobuf messages that etcd stores on disk. This module is pure."""

from collections.abc import Iterator


def fields(raw: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield each field's number and value. etcd writes only varints and bytes, so any other type of
    field raises ValueError."""
    at = 0
    while at < len(raw):
        tag, at = _read_varint(raw, at)
        value, at = _read_varint(raw, at)
        if tag & 7 == 0:
            yield tag >> 3, value
        elif tag & 7 == 2 and at + value <= len(raw):
            yield tag >> 3, raw[at : at + value]
            at += value
        else:
            raise ValueError("a record has an invalid field")


def _read_varint(raw: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while at < len(raw) and shift < 64:
        byte = raw[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, at
        shift += 7
    raise ValueError("a record has an incomplete number")
