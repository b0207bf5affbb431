"""A public function refuses an argument that it would misread, before it has any effect."""

import dataclasses
import importlib
import inspect
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, EnumType, IntEnum
from fractions import Fraction
from ipaddress import IPv4Address, IPv6Address, IPv6Interface, IPv6Network
from pathlib import Path, PurePath
from types import NoneType, UnionType
from typing import Union, get_args, get_origin, get_type_hints
from uuid import uuid4

import pytest

from keel.api import KeelError, parse_token
from keel.argument_types import WrongType, checked
from keel.mesh import etcdconf, etcdstate
from keel.mesh.etcdclient import GatewayClient, KeyValue
from keel.system.etcd import EtcdUnit
from keel.types import Secret

ADDRESS, PREFIX = IPv6Address("fd00::1"), IPv6Network("fd00::/64")
CLIENT = GatewayClient(ADDRESS, files=None, clock=None)
SETTINGS = {"address": ADDRESS, "members": (ADDRESS,), "state": etcdstate.RecordState.NEW}
CALLS = {
    "address: expected IPv6Address, not bytes": lambda: GatewayClient(b"::1", None, None),
    "text: expected str, not bytes": lambda: parse_token(b"keel1."),
    "key: expected bytes, not str": lambda: CLIENT.put("greeting", b"true"),
    "value: expected bytes, not str": lambda: CLIENT.put(b"greeting", value="true"),
    "start: expected bytes, not str": lambda: CLIENT.read_keys("abcd", limit=1, revision=0),
    "deletes: expected a list, not bytes": lambda: CLIENT.write_keys((), b"key"),
    "an item of deletes: expected bytes, not str": lambda: CLIENT.write_keys((), ["abcd"]),
    "an item of puts.key: expected bytes, not str": lambda: CLIENT.create_keys([KeyValue(key="a")]),
    "member_id: expected int, not str": lambda: CLIENT.remove("8e9e05c52164694d"),
    "ipv4_loopback: expected bool, not str": lambda: etcdconf.render_drop_in(
        PREFIX, ipv4_loopback="off"
    ),
    "settings.token: expected str, not bytes": lambda: etcdconf.render_env(
        etcdconf.EtcdSettings(token=b"token", **SETTINGS)
    ),
    "what: expected Wanted, not str": lambda: etcdstate.dequeue(etcdstate.Queue(), "any", "k"),
    "seconds: expected int, not timedelta": lambda: CLIENT.grant_lease(7, timedelta(hours=1)),
    "value: expected bytes, not UUID": lambda: CLIENT.put(b"key", uuid4()),
    "an item of puts.value: expected bytes, not int": lambda: CLIENT.create_keys(
        KeyValue(key=b"key", value=number) for number in (1, 2)
    ),
    "others: expected a list, not str": lambda: EtcdUnit.end_connections(None, "fd00::1"),
}


@pytest.mark.parametrize("text", CALLS)
def test_a_wrong_type_is_refused(text):
    with pytest.raises(KeelError) as refusal:
        CALLS[text]()
    assert isinstance(refusal.value, TypeError)
    assert refusal.value.summary() == text


def test_a_number_as_etcd_writes_it_and_an_empty_text_keep_working():
    @checked
    def echo(revision: int, *, value: bytes):
        return revision, value

    assert echo("5", value="") == (5, b"")


class Recording(GatewayClient):
    def _post(self, path, request, *_):
        self.request = request


def test_a_whole_float_and_a_missing_value_reach_etcd():
    client = Recording(ADDRESS, files=None, clock=None)
    client.grant_lease(7, 60.0)
    assert client.request == {"ID": "7", "TTL": "60"}
    client.put(b"key", None)
    assert client.request == {"key": b"key", "value": None}


def test_the_text_of_a_number_an_enum_or_an_address_means_that_value():
    texts = {"address": "fd00::1", "members": ["fd00::1"], "state": "new", "election_ms": "3000"}
    rendered = etcdconf.render_env(etcdconf.EtcdSettings(token="t", **texts))
    assert rendered == etcdconf.render_env(
        etcdconf.EtcdSettings(token="t", election_ms=3000, **SETTINGS)
    )


def test_a_secret_is_made_only_of_bytes():
    assert Secret(bytearray(b"key")) == Secret(b"key")
    with pytest.raises(TypeError):
        Secret(5)


# --- every public parameter, with values of many types

NOW = datetime(2026, 1, 1, tzinfo=UTC)
VALUES = {
    "None": None,
    "True": True,
    "1": 1,
    "60": 60,
    "60.0": 60.0,
    "0.5": 0.5,
    "infinity": float("inf"),
    "Decimal": Decimal(60),
    "Fraction": Fraction(1, 2),
    "complex": 60j,
    "IntEnum": IntEnum("Number", {"SIXTY": 60}).SIXTY,
    "Enum": Enum("Word", {"NEW": "new"}).NEW,
    "empty text": "",
    "digits": "60",
    "word": "off",
    "address text": "fd00::1",
    "network text": "fd00::/64",
    "bytes": b"key",
    "bytearray": bytearray(b"key"),
    "memoryview": memoryview(b"key"),
    "Secret": Secret(b"key"),
    "UUID": uuid4(),
    "timedelta": timedelta(hours=1),
    "datetime": NOW,
    "date": date(2026, 1, 1),
    "path": PurePath("/key"),
    "IPv4Address": IPv4Address("192.0.2.1"),
    "IPv6Address": ADDRESS,
    "IPv6Interface": IPv6Interface("fd00::1/64"),
    "IPv6Network": PREFIX,
    "list": [timedelta(hours=1)],
    "set": {uuid4()},
    "dict": {uuid4(): 1},
    "function": print,
    "object": object(),
}
SIXTY = ("60", "60.0", "Decimal", "IntEnum")
TEXTS = {name: value for name, value in VALUES.items() if isinstance(value, str)}
ACCEPTED = {
    bytes: {"None": None, "empty text": b""}
    | dict.fromkeys(("bytes", "bytearray", "memoryview"), b"key"),
    str: TEXTS | {"1": "1", "60": "60", "IntEnum": "60", "path": "/key"},
    int: {"1": 1, "digits": 60} | dict.fromkeys(SIXTY, 60),
    float: {"1": 1.0, "0.5": 0.5, "Fraction": 0.5, "infinity": float("inf")}
    | dict.fromkeys(SIXTY, 60.0),
    bool: {"None": False, "True": True, "1": True},
    IPv6Address: {"address text": ADDRESS, "IPv6Address": ADDRESS},
    IPv6Network: {"network text": PREFIX, "IPv6Network": PREFIX}
    | {"address text": IPv6Network("fd00::1/128")},
    Path: {name: Path(text) for name, text in TEXTS.items()} | {"path": Path("/key")},
    datetime: {"None": None, "datetime": NOW},
    Secret: {"None": None, "Secret": Secret(b"key")},
    Callable: {"None": None, "function": print},
    Mapping: {},
    **{kind: {"empty text": ""} for kind in (Sequence, Iterable, tuple, frozenset)},
}
"""What a function receives for each of the VALUES that it accepts."""
CLASSES = ("GatewayClient", "EtcdUnit")
"""The other public classes are records and errors. A function checks the records that it takes."""


def public_functions():
    lines = (Path(__file__).parent / "house/public-names.txt").read_text().splitlines()
    for name in dict.fromkeys(re.split("[(:]", line)[0] for line in lines):
        module, _, attribute = name.rpartition(".")
        if module.endswith(CLASSES):
            continue
        found = getattr(importlib.import_module(module), attribute)
        if inspect.isfunction(found):
            yield name, found
        elif attribute in CLASSES:
            for method, function in inspect.getmembers(found, inspect.isfunction):
                if method == "__init__" or not method.startswith("_"):
                    yield f"{name}.{method}", function


FUNCTIONS = dict(public_functions())


def accepted_by(annotation):
    """None means that the parameter takes any object."""
    if get_origin(annotation) in (Union, UnionType):
        (kind,) = set(get_args(annotation)) - {NoneType}
        return accepted_by(kind) | {"None": None}
    kind = getattr(annotation, "__supertype__", get_origin(annotation) or annotation)
    if kind is object or getattr(kind, "_is_protocol", False):
        return None
    return ACCEPTED.get(kind, {} if isinstance(kind, EnumType) else {"None": None})


def received(annotation):
    @checked
    def echo(argument):
        return argument

    echo.__wrapped__.__annotations__["argument"] = annotation
    found = {}
    for name, value in VALUES.items():
        with suppress(WrongType):
            found[name] = echo(value)
    return found


@pytest.mark.parametrize("name", FUNCTIONS)
def test_a_public_parameter_accepts_only_the_known_types(name):
    function = FUNCTIONS[name]
    annotations = get_type_hints(function)
    for parameter in inspect.signature(function).parameters.keys() - {"self"}:
        expected = accepted_by(annotations[parameter])
        if expected is None:
            continue
        assert repr(sorted(received(annotations[parameter]).items())) == repr(
            sorted(expected.items())
        ), parameter
        for refused in VALUES.keys() - expected.keys():  # The refusal precedes the call.
            with pytest.raises(WrongType, match=parameter):
                function(**{parameter: VALUES[refused]})


def test_the_fields_of_a_record_are_checked_like_parameters():
    settings = etcdconf.EtcdSettings(token="t", **SETTINGS)
    for field, annotation in get_type_hints(etcdconf.EtcdSettings).items():
        for refused in VALUES.keys() - accepted_by(annotation).keys():
            with pytest.raises(WrongType, match=f"settings.{field}"):
                etcdconf.render_env(dataclasses.replace(settings, **{field: VALUES[refused]}))
