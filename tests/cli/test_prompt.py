"""The name that is typed before what cannot be taken back."""

import io

import pytest

from keel.cli.command_tree import TREE
from keel.cli.parser import build
from keel.cli.prompt import ask_name
from keel.errors import Refused
from tests.cases import cases
from tests.cli.typed import Typed, streams


def test_at_a_terminal_the_name_is_asked_for_beside_the_data():
    said = io.StringIO()
    with streams(Typed(" web-3 \n"), said):
        assert ask_name("web-3", None, yes=False) == "web-3"
    assert said.getvalue().startswith("keel: web-3 leaves its mesh, for good")
    assert said.getvalue().endswith("type its name to go on: ")


@cases(
    "line, said",
    {
        "another": ("web-2\n", "this node is web-3, not web-2"),
        "yes-is-no-name": ("y\n", "this node is web-3, not y"),
        "nothing": ("\n", "no name was typed; nothing changed"),
        "ctrl-d": ("", "no name was typed; nothing changed"),
    },
)
def test_whatever_else_is_typed_changes_nothing(line, said):
    with streams(Typed(line)), pytest.raises(Refused) as caught:
        ask_name("web-3", None, yes=False)
    assert (caught.value.rule, caught.value.summary()) == ("name-not-typed", said)


def test_a_script_says_yes():
    assert ask_name("web-3", None, yes=True) is None


def test_yes_stands_for_no_other_name_that_was_given():
    with pytest.raises(Refused, match="this node is web-3, not web-2"):
        ask_name("web-3", "web-2", yes=True)


def test_without_a_terminal_nobody_is_asked():
    with streams(io.StringIO("web-3\n")), pytest.raises(Refused, match="no terminal"):
        ask_name("web-3", None, yes=False)


def test_the_help_says_whose_name_is_wanted_and_by_what():
    def said(path):
        return " ".join(build(path, TREE.paths()[path]).format_help().split())

    assert "this node's name, instead of typing it when asked" in said("keel mesh leave")
    assert "do not ask for this node's name: for scripts" in said("keel mesh leave")
    assert "NODE again, against a slip; for the options that say so" in said("keel mesh remove")
    assert said("keel mesh remove").count("with --confirm") == 4
