"""The invariants of keel.formats.codec."""

from collections.abc import Mapping
from datetime import UTC, datetime
from enum import StrEnum
from ipaddress import IPv6Address
from pathlib import Path
from typing import NewType, get_args, get_origin

import pytest
from msgspec import Struct, field, structs

from keel.formats import codec
from keel.results.errors import BadValue, StateCorrupt
from keel.values.types import Endpoint, NodeName, SigningKey
from tests.cases import cases
from tests.conventions.records_kit import decoded_records

Label = NewType("Label", str)


class Colour(StrEnum):
    RED = "red"


class Inner(Struct, frozen=True, kw_only=True):
    number: int
    raw: bytes


class Sample(Struct, frozen=True, kw_only=True):
    label: Label
    colour: Colour
    when: datetime
    address: IPv6Address
    endpoint: Endpoint
    inner: tuple[Inner, ...]
    maybe: str | None = None
    name: NodeName | None = None
    keys: frozenset[SigningKey] = frozenset()
    times: Mapping[str, datetime] = field(default_factory=dict)


class StateFile(Struct, frozen=True, kw_only=True):
    number: int
    extra: Mapping[str, object] = field(default_factory=dict)


SAMPLE = Sample(
    label=Label("x"),
    colour=Colour.RED,
    when=datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC),
    address=IPv6Address("fd00::1"),
    endpoint=Endpoint.parse("[2001:db8::7]:51820"),
    inner=(Inner(number=1, raw=b"\x00\xff"),),
)


def test_a_record_survives_a_round_trip_with_the_same_bytes():
    raw = codec.dumps(SAMPLE)
    assert codec.loads(Sample, raw, max_bytes=1000) == SAMPLE
    assert codec.dumps(codec.loads(Sample, raw, max_bytes=1000)) == raw
    assert b"maybe" not in raw


def _changed(**changes):
    import json

    value = codec.to_json(SAMPLE) | changes
    return json.dumps(value).encode()


@cases(
    "raw, path",
    {
        "unknown field": (_changed(surprise=1), "surprise"),
        "not in the enumeration": (_changed(colour="blue"), "colour"),
        "time not in Z form": (_changed(when="2026-01-02T03:04:05+00:00"), "when"),
        "time without a zone": (_changed(when="2026-01-02T03:04:05"), "when"),
        "time with nanoseconds": (_changed(when="2026-01-02T03:04:05.123456789Z"), "when"),
        "time in a mapping": (_changed(times={"a": "2026-01-02 03:04:05Z"}), "times.a"),
        "name with a line ending": (_changed(name="web\n"), "name"),
        "key in upper case": (_changed(keys=["AB" * 32]), "keys[0]"),
        "object for an endpoint": (_changed(endpoint={"host": "::1", "port": 1}), "endpoint"),
        "address not compressed": (_changed(address="fd00:0::1"), "address"),
        "host name for an endpoint": (_changed(endpoint="host:1"), "endpoint"),
        "bool": (_changed(inner=[{"number": True, "raw": ""}]), "inner[0].number"),
        "base64": (_changed(inner=[{"number": 1, "raw": "AB"}]), "inner[0].raw"),
        "unused bits in base64": (_changed(inner=[{"number": 1, "raw": "QR=="}]), "inner[0].raw"),
        "inner unknown field": (
            _changed(inner=[{"number": 1, "raw": "", "a": None}]),
            "inner[0].a",
        ),
        "lone surrogate": (_changed(when="\ud800"), ""),
        "missing field": (_changed(inner=[{"number": 1}]), "inner[0].raw"),
        "null for a string": (_changed(label=None), "label"),
        "object for a list": (_changed(inner={}), "inner"),
        "duplicate key": (b'{"label":"a","label":"b"}', ""),
        "not a number": (b'{"label":NaN}', ""),
        "not UTF-8": (b"\xff", ""),
        "endless nesting": (b"[" * 100_000, ""),
        "deep nesting": (b"[" * 30 + b"]" * 30, ""),
        "an integer of 5000 digits": (b"9" * 5000, ""),
        "an integer of 65 bits": (b'{"label":-18446744073709551617}', ""),
        "a number beyond all": (b'{"label":1e999}', ""),
        "too large": (b"{}" + b" " * 200_000, ""),
    },
)
def test_bad_input_is_refused_with_the_path_of_the_bad_value(raw, path):
    with pytest.raises(BadValue) as caught:
        codec.loads(Sample, raw, max_bytes=150_000)
    assert caught.value.path == path


def test_unknown_fields_of_a_state_file_survive_a_rewrite():
    raw = b'{"later":{"a":[1]},"number":7}'
    state = codec.loads(StateFile, raw, max_bytes=100, unknown=codec.Unknown.KEEP)
    assert state == StateFile(number=7, extra={"later": {"a": [1]}})
    assert codec.dumps(state) == raw


def test_unknown_fields_of_inner_records_survive_a_rewrite():
    raw = b'{"a":[{"later":null,"number":7},{"number":8}]}'
    cls = dict[str, tuple[StateFile, ...]]
    assert codec.dumps(codec.loads(cls, raw, max_bytes=100, unknown=codec.Unknown.KEEP)) == raw


def test_a_record_without_extra_has_no_unknown_fields_in_a_state_file_either():
    with pytest.raises(StateCorrupt, match="later: unknown field"):
        codec.read_state(Inner, Path("state"), b'{"later":1,"number":7,"raw":""}')


def test_keels_records_have_only_fields_that_the_codec_can_read():
    """None is not written, so it must be the default. A set's entries are not compared."""
    for record in decoded_records():
        if record.__module__.startswith(("keel.mesh.etcdclient", "keel.ports")):
            continue  # These records are not read by the codec.
        for one in structs.fields(record):
            options = get_args(one.type)
            assert type(None) not in options or one.default is None, (record, one.name)
            if get_origin(one.type) is frozenset:
                assert options[0] in (str, int, SigningKey), (record, one.name)


def test_a_message_cannot_have_a_field_named_extra():
    with pytest.raises(BadValue):
        codec.loads(StateFile, b'{"number":7,"extra":{}}', max_bytes=100)


def test_the_path_of_an_unknown_key_has_no_control_characters():
    with pytest.raises(BadValue) as caught:
        codec.loads(Inner, b'{"\\u001b[2J": 1}', max_bytes=100)
    assert caught.value.path.isprintable()


def test_a_state_file_that_does_not_parse_is_named():
    with pytest.raises(StateCorrupt, match="state"):
        codec.read_state(StateFile, Path("state"), b'{"number":1')
