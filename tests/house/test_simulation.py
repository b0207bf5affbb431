"""The simulation covers every command, and reads hints as a person would."""

import re
from pathlib import Path

import pytest

from keel.cli.command_tree import TREE
from keel.cli.command_types import Entry
from tests.simulation import choice
from tests.simulation.hints import HERE, commands_in

TESTS = Path(__file__).parent.parent


def test_every_command_that_changes_something_is_drawn_or_has_a_reason():
    changing = {
        path.removeprefix("keel ")
        for path, entry in TREE.paths().items()
        if isinstance(entry, Entry) and entry.load().changes
    }
    lines = [line for _, line in (*choice.ON_ANY_MEMBER, *choice.ON_THE_SIGNER)]
    lines += [*choice.IN_CONTEXT, *choice.NOT_DRAWN]
    drawn = {name for name in changing for line in lines if f"{line} ".startswith(f"{name} ")}
    assert changing - drawn == set()


def test_only_the_simulation_s_own_process_gets_the_caches():
    importing = re.compile(r"^(from|import) tests\.simulation\b.*\bspeed\b", re.MULTILINE)
    users = [path for path in TESTS.rglob("*.py") if importing.search(path.read_text())]
    assert users == [TESTS / "simulation/__main__.py"]


@pytest.mark.parametrize(
    ("hint", "expected"),
    [
        ("run `keel mesh sync` to retry", [("mesh sync", (HERE,))]),
        ("run `keel mesh sync` on b, c and d~3f2a", [("mesh sync", ("b", "c", "d~3f2a"))]),
        ("run `keel mesh sync` on a member", [("mesh sync", (HERE,))]),
        ("run `keel mesh sync` on the signer, b, to retry", [("mesh sync", ("b",))]),
        ("run `keel mesh sync` on the signer", [("mesh sync", ("the signer",))]),
        ("on b, run `keel spec apply`", [("spec apply", ("b",))]),
        ("run the same command on c, the inviter", [(None, ("c",))]),
        ("run `keel mesh up && keel mesh sync` on b", [("mesh up", ("b",)), ("mesh sync", ("b",))]),
    ],
)
def test_a_hint_gives_its_commands_and_their_places(hint, expected):
    assert [(advice.line, advice.places) for advice in commands_in(hint)] == expected
