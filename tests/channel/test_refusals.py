"""Refusals on the wire, which must bring no control characters to a terminal."""

import errno
from pathlib import Path
from typing import Any

import pytest

from keel import codec
from keel.errors import (
    BadValue,
    DiskTrouble,
    Internal,
    KeelError,
    LockHeld,
    ProcFailed,
    Refused,
    SpecError,
    StateCorrupt,
)
from keel.mesh.channel.refusals import (
    UNPROVEN_ANSWER,
    Plain,
    Refusal,
    parse_plain,
    plain,
    refusal_of,
)
from tests.cases import cases

PLACE = Path("/var/lib/keel/etcd/record")
GOOD: dict[str, Any] = {"rule": "a-rule", "text": "no", "remedy": "do"}


def test_a_refusal_travels_and_becomes_the_askers_error():
    refusal = refusal_of(Refused(**GOOD))
    error = codec.loads(Refusal, codec.dumps(refusal), max_bytes=999).as_error()
    assert (error.rule, error.summary(), error.remedy()) == ("a-rule", "no", "do")


@cases(
    "changes",
    {
        "rule not in kebab case": {"rule": "A rule"},
        "long": {"text": "x" * 601},
        "not ASCII": {"text": "\u00fcber"},
        "terminal control": {"remedy": "\x1b[2J"},
        "line break": {"text": "a\nb"},
    },
)
def test_a_refusal_that_a_terminal_should_not_see_is_refused(changes):
    with pytest.raises(BadValue):
        codec.from_json(Refusal, GOOD | changes)


def test_a_refusal_is_cleaned_on_its_way_out():
    refusal = refusal_of(Refused("a-rule", "\x1b\u00fcber" + "x" * 700, "do"))
    assert refusal.text.startswith("??berxxx")
    assert refusal.text.endswith("x...")


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (StateCorrupt(PLACE, "no JSON"), "a file of its state cannot be read"),
        (DiskTrouble(PLACE, errno.ENOSPC), "its disk does not do what keel asked"),
        (SpecError("node", "no name", file=PLACE), "its spec cannot be read"),
        (ProcFailed([str(PLACE)], 1, str(PLACE)), "a program on it failed"),
        (Internal(str(PLACE)), "a bug in keel"),
    ],
    ids=lambda value: getattr(value, "code", ""),
)
def test_what_is_a_nodes_own_business_is_told_by_its_kind_alone(error, text):
    refusal = refusal_of(error)
    assert (refusal.rule, refusal.text) == (error.code, text)
    assert str(PLACE) in error.summary()
    assert "that member" in refusal.remedy


def test_only_these_errors_are_told_to_others_in_full_and_no_new_one():
    told = {error.__name__ for error in KeelError.__subclasses__() if error.for_others is None}
    assert told == {
        "Refused",
        "BadValue",
        "BadSignature",
        "PkiRejected",
        "PeerError",
        "EtcdError",
        "DeadlinePassed",
    }


def test_a_lock_is_told_to_others_without_the_process_that_has_it_and_with_what_to_do():
    error = LockHeld(7, f"the lock {PLACE}")
    refusal = refusal_of(error)
    assert (refusal.rule, refusal.text) == ("locked", "another command is at work on it")
    assert refusal.remedy == "try again in a moment"


def test_a_plain_answer_reads_back():
    assert parse_plain(plain("code", "text")) == Plain(code="code", summary="text")
    assert parse_plain(UNPROVEN_ANSWER) is not None


@cases(
    "raw",
    {
        "nothing": b"",
        "HTML": b"<html>",
        "terminal control": plain("code", "\x1b"),
        "not ASCII": plain("code", "\u00e9"),
        "long": plain("code", "x" * 601),
        "very long": plain("code", "x" * 9999),
    },
)
def test_what_is_no_plain_answer_is_none(raw):
    assert parse_plain(raw) is None
