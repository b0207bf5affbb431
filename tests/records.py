"""A record with some of its fields changed; its checks run, unlike in msgspec's `replace`."""

from keel.record_types import fields_of


def replace(record, /, **changes):
    return type(record)(**fields_of(record) | changes)
