"""How a pending network change is confirmed."""

from datetime import UTC, datetime
from ipaddress import IPv4Address, IPv6Address, IPv6Network
from pathlib import Path

import pytest

from keel.formats import codec
from keel.mesh.node import pending_change
from keel.mesh.node.pending_change import (
    Means,
    PeerRemoval,
    PendingChange,
    Settings,
    SettingsChange,
)
from keel.results.errors import StateCorrupt
from keel.values.record_types import replace
from keel.values.types import Nonce, SigningKey
from tests.cases import cases

NOW = datetime(2026, 1, 1, tzinfo=UTC)
WHERE = Path("window.json")
PREFIX = IPv6Network("fd00:1:2:3::/64")
ADDRESS = {name: IPv6Address(f"fd00:1:2:3::{name}") for name in "abcd"}
OUTSIDE = IPv4Address("198.51.100.7")
KEY = {name: SigningKey(name * 64) for name in "abcde"}

REMOVING = PeerRemoval(subject=KEY["b"], name="b", address=ADDRESS["b"], means=Means.REMOVAL)
BEFORE = Settings(port=51820, mtu=1280)
RESETTING = SettingsChange(before=BEFORE, after=replace(BEFORE, port=51999))


def armed(change=REMOVING, witnesses="cd", sessions=()):
    return pending_change.begin(
        change,
        id=Nonce("0" * 32),
        now=NOW,
        witnesses=[KEY[name] for name in witnesses],
        sessions=sessions,  # type: ignore[arg-type]  # a table of tuples
        prefix=PREFIX,
    )


def test_a_record_is_read_as_it_was_written():
    for change in (REMOVING, RESETTING):
        found = replace(armed(change), extra={"later": 1})
        assert codec.read_state(PendingChange, WHERE, codec.dumps(found)) == found


@pytest.mark.parametrize(
    "wrong",
    [
        {"removing": None},
        {"removing": REMOVING, "resetting": RESETTING},
    ],
    ids=["no change", "two changes"],
)
def test_a_record_is_for_exactly_one_change(wrong):
    raw = codec.to_json(armed()) | codec.to_json(wrong)
    with pytest.raises(StateCorrupt):
        codec.read_state(
            PendingChange, WHERE, codec.dumps({k: v for k, v in raw.items() if v is not None})
        )


@cases(
    "change, witnesses, sessions, operator",
    {
        "a witness": (REMOVING, "c", (), False),
        "SSH elsewhere": (REMOVING, "c", (OUTSIDE, ADDRESS["c"]), False),
        "SSH from the subject": (REMOVING, "c", (OUTSIDE, ADDRESS["b"]), True),
        "a removal, and nobody answered": (REMOVING, "", (), True),
        "settings and SSH outside": (RESETTING, "b", (OUTSIDE,), False),
        "settings and SSH inside": (RESETTING, "b", (ADDRESS["c"],), True),
        "nobody answered": (RESETTING, "", (), True),
    },
)
def test_the_operator_must_confirm_without_witnesses_or_with_an_affected_ssh_session(
    change, witnesses, sessions, operator
):
    assert bool(armed(change, witnesses, sessions).why) is operator


@pytest.mark.parametrize(
    ("witnesses", "answered", "enough"),
    [
        ("c", "c", True),
        ("c", "", False),
        ("cd", "c", False),
        ("cd", "cd", True),
        ("acd", "cd", True),
        ("acd", "ce", False),
        ("cd", "cbe", False),
    ],
)
def test_more_than_half_of_the_witnesses_confirm(witnesses, answered, enough):
    assert pending_change.suffices(armed(witnesses=witnesses), [KEY[n] for n in answered]) is enough
