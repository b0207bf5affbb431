import io
import json
from contextlib import redirect_stdout

import pytest

from keel.cli import render
from keel.results.errors import PeerError, Refused
from keel.results.outcome import Plan, Step, Waiting
from tests.cli.typed import Typed

COLOR = {
    "terminal": ("auto", True, {}, True),
    "pipe": ("auto", False, {}, False),
    "no-color": ("auto", True, {"NO_COLOR": "1"}, False),
    "empty-no-color-is-unset": ("auto", True, {"NO_COLOR": ""}, True),
    "dumb": ("auto", True, {"TERM": "dumb"}, False),
    "always-wins": ("always", False, {"NO_COLOR": "1"}, True),
    "never-wins": ("never", True, {}, False),
}


@pytest.mark.parametrize(("choice", "tty", "environ", "expected"), COLOR.values(), ids=COLOR)
def test_color_follows_the_option_the_terminal_and_the_environment(choice, tty, environ, expected):
    stream = Typed() if tty else io.StringIO()
    assert render.wants_color(choice, stream, environ) is expected


def test_only_the_word_error_is_colored():
    error = Refused("rule", "not that", "do this")
    assert render.error_text(error, color=True) == (
        "keel: \x1b[1;31merror:\x1b[0m not that\nkeel: hint: do this"
    )


def test_a_tables_columns_line_up_and_no_cell_is_empty():
    found = render.table(("NAME", "STATE", "AGE"), [("a", "up", "3s"), ("longer", "", "1h")])
    assert found == ("NAME    STATE   AGE\na       up      3s\nlonger  <none>  1h")


PLAN = Plan(
    steps=(Step(action="raise", subject="keel0", why="bring up keel0"),),
    waiting=(Waiting(what="the bootstrap", waiting_for="b", why="b is offline"),),
)


def test_a_plan_is_rendered_as_text_and_as_a_document():
    assert render.plan_text(PLAN).splitlines() == [
        "Dry run: nothing was changed. This command would:",
        "  - bring up keel0",
        "Pending:",
        "  - the bootstrap is waiting for b: b is offline",
    ]
    assert render.plan_report(PLAN).document == {
        "schema": "keel.plan/1",
        "steps": [{"action": "raise", "subject": "keel0", "why": "bring up keel0"}],
        "waiting": [{"what": "the bootstrap", "for": "b", "why": "b is offline"}],
    }


def test_an_empty_plan_says_so():
    assert (
        render.plan_report(Plan()).text == "Dry run: nothing was changed. There is nothing to do."
    )


STEERING = {
    "escape": ("a\x1b[2Jb", "a\\x1b[2Jb"),
    "one-byte-escape": ("a\x9b2Jb", "a\\x9b2Jb"),
    "carriage-return": ("bad\rgood", "bad\\rgood"),
    "turned-around": ("a\u202eb", "a\\u202eb"),
    "half-a-pair": ("a\ud800b", "a\\ud800b"),
    "lines-and-letters-stay": ("a\nbü", "a\nbü"),
}


@pytest.mark.parametrize(("said", "shown"), STEERING.values(), ids=STEERING)
def test_control_characters_from_other_members_are_escaped(said, shown):
    assert render.harmless(said) == shown
    error = PeerError("b", "reply-body", said)
    assert f"keel: error: b: {shown}" in render.error_text(error)
    raw = render.json_text(render.error_document(error))
    assert raw.isascii()
    assert "\x1b" not in raw
    assert json.loads(raw)["summary"] == f"b: {said}"


def on_terminal(monkeypatch, columns, headers, rows):
    monkeypatch.setenv("COLUMNS", str(columns))
    with redirect_stdout(Typed()):
        return render.table(headers, rows).split("\n")


def test_on_a_terminal_a_sentence_continues_in_its_column(monkeypatch):
    rows = [("a", "the first member ran `keel mesh sync` twice", "ok")]
    assert on_terminal(monkeypatch, 40, ("NAME", "TEXT", "END"), rows) == [
        "NAME  TEXT                           END",
        "a     the first member ran           ok",
        "      `keel mesh sync` twice",
    ]


def test_on_a_terminal_the_columns_that_do_not_fit_make_a_second_table(monkeypatch):
    rows = [("a", "fd00::1234", "192.0.2.1", "up")]
    assert on_terminal(monkeypatch, 24, ("NAME", "ADDRESS", "ENDPOINT", "STATE"), rows) == [
        *("NAME  ADDRESS", "a     fd00::1234", ""),
        *("NAME  ENDPOINT   STATE", "a     192.0.2.1  up"),
    ]
