"""The prompt for the node's name before an irreversible command."""

import io

import pytest

from keel.cli.command_tree import TREE
from keel.cli.parser import build
from keel.cli.prompt import ask_name
from keel.results.errors import Refused
from tests.cases import cases
from tests.cli.typed import Typed, streams
from tests.fakes.machine import RecordingConsole


def test_on_a_terminal_the_name_is_asked_for_on_stderr():
    said = io.StringIO()
    with streams(Typed(" web-3 \n"), said):
        assert ask_name(RecordingConsole(), "web-3", None, yes=False) == "web-3"
    assert said.getvalue().startswith("keel: If web-3 joins again, it gets new keys")
    assert said.getvalue().endswith("Type this node's name to continue: ")


@cases(
    "line, said",
    {
        "another": ("web-2\n", "this node is web-3, not web-2"),
        "yes-is-no-name": ("y\n", "this node is web-3, not y"),
        "nothing": ("\n", "no name was entered"),
        "ctrl-d": ("", "no name was entered"),
    },
)
def test_any_input_other_than_the_name_is_refused(line, said):
    with streams(Typed(line)), pytest.raises(Refused) as caught:
        ask_name(RecordingConsole(), "web-3", None, yes=False)
    assert (caught.value.rule, caught.value.summary()) == ("name-not-typed", said)


def test_the_yes_option_skips_the_prompt():
    assert ask_name(RecordingConsole(), "web-3", None, yes=True) is None


def test_the_yes_option_does_not_override_a_wrong_name():
    with pytest.raises(Refused, match="this node is web-3, not web-2"):
        ask_name(RecordingConsole(), "web-3", "web-2", yes=True)


def test_without_a_terminal_the_command_is_refused():
    with streams(io.StringIO("web-3\n")), pytest.raises(Refused, match="without a terminal"):
        ask_name(RecordingConsole(), "web-3", None, yes=False)


def test_the_help_says_which_name_confirms_and_which_options_need_it():
    def said(path):
        return " ".join(build(path, TREE.paths()[path]).format_help().split())

    assert "give this node's name to confirm, instead of being asked" in said("keel mesh leave")
    assert "--yes do not ask for confirmation" in said("keel mesh leave")
    assert "--confirm NAME repeat the member's name to confirm" in said("keel mesh remove")
    assert said("keel mesh remove").count("needs --confirm") == 3
