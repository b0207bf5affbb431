"""Refusals on the wire, which must bring no control characters to a terminal."""

import errno
from pathlib import Path
from typing import Any

import pytest

from keel.formats import codec
from keel.mesh.channel.refusals import (
    UNPROVEN_ANSWER,
    Plain,
    Refusal,
    parse_plain,
    plain,
    refusal_of,
)
from keel.results.errors import (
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
from tests.cases import cases

PLACE = Path("/var/lib/keel/etcd/record")
GOOD: dict[str, Any] = {"rule": "a-rule", "text": "no", "remedy": "do"}


def test_a_received_refusal_becomes_the_senders_error():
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
def test_a_refusal_that_is_unsafe_for_a_terminal_is_rejected(changes):
    with pytest.raises(BadValue):
        codec.from_json(Refusal, GOOD | changes)


def test_a_refusal_is_sanitized_before_it_is_sent():
    refusal = refusal_of(Refused("a-rule", "\x1b\u00fcber" + "x" * 700, "do"))
    assert refusal.text.startswith("??berxxx")
    assert refusal.text.endswith("x...")


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (StateCorrupt(PLACE, "no JSON"), "a state file of keel is damaged or missing"),
        (DiskTrouble(PLACE, errno.ENOSPC), "a disk operation failed"),
        (SpecError("node", "no name", file=PLACE), "/etc/keel/spec.yaml is not valid"),
        (ProcFailed([str(PLACE)], 1, str(PLACE)), "a program that keel ran has failed"),
        (Internal(str(PLACE)), "a bug in keel"),
    ],
    ids=lambda value: getattr(value, "code", ""),
)
def test_a_local_error_is_sent_without_its_details(error, text):
    refusal = refusal_of(error)
    assert (refusal.rule, refusal.text) == (error.code, text)
    assert str(PLACE) in error.summary()
    assert "that member" in refusal.remedy


def test_only_the_listed_errors_are_sent_with_their_details():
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


def test_a_held_lock_is_reported_without_the_process_id_and_with_a_remedy():
    error = LockHeld(7, f"the lock {PLACE}")
    refusal = refusal_of(error)
    assert (refusal.rule, refusal.text) == ("locked", "another keel command is running")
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
def test_an_invalid_plain_answer_is_parsed_as_none(raw):
    assert parse_plain(raw) is None
