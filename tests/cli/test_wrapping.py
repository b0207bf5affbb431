"""Long lines break between words, and commands stay whole."""

import io
import os
import subprocess
import sys
import termios

import pytest

from keel.cli import prompt
from keel.system.console import StderrConsole
from keel.text import wrapping
from tests.cases import cases
from tests.cli.typed import Typed, streams
from tests.fakes.clock import VirtualClock
from tests.fakes.machine import RecordingConsole

RED = "keel: \x1b[1;31merror:\x1b[0m"
LAYOUTS = {
    "a line that fits": ["a  b   c"],
    "a sentence": ["one two three four five six", "  seven"],
    "a number and its unit": ["one two three four five six", "  34 s."],
    "a hint": ["keel: hint: one two three four", "            five"],
    "colors take no room": [f"{RED} one two three six", "             seven"],
    "a step": ["  - one two three four five", "    seven"],
    "a quoted command": ["one two three four", "  (`keel mesh up`)."],
    "a listed command": ["  1. on the new machine:", "     keel mesh join --no-etcd"],
    "a command after a prompt": ["  a-long-name#", "    keel mesh join --no-etcd"],
    "less indent for a command": ["keel: hint: run", "      `keel mesh etcd recover`"],
    "a command after its label": ["keel: hint:", "      `keel mesh etcd recover`"],
    "a command longer than a line": ["run", "  `keel mesh etcd rotate-ca start --follow`", "  now"],
    "a token with its name": [f"a: keel1.{'x' * 40}"],
}


@pytest.mark.parametrize("lines", LAYOUTS.values(), ids=LAYOUTS)
def test_the_layout_in_30_columns(lines):
    text = " ".join((lines[0], *map(str.strip, lines[1:])))
    assert wrapping.fit(text, 30).split("\n") == lines


@cases("variable, columns", {"set": ("50", 50), "zero": ("0", 80), "no number": ("wide", 80)})
def test_only_a_terminal_has_a_width(monkeypatch, variable, columns):
    monkeypatch.setenv("COLUMNS", variable)
    assert wrapping.columns_of(Typed()) == columns
    assert wrapping.columns_of(io.StringIO()) is None


def test_a_question_is_wrapped_and_leaves_room_for_the_answer(monkeypatch):
    monkeypatch.setenv("COLUMNS", "31")
    screen = Typed()
    with streams(Typed("y\n"), screen):
        assert prompt.agrees(RecordingConsole(), "Remove b and c now?")
    assert screen.getvalue() == "keel: Remove b and c now?\n      [y/N] "


@cases(
    "live, shown",
    {
        "redrawn": (True, "\r\x1b[Kwaiting for ..."),
        "not": (False, "waiting for\n  `keel mesh up`\n"),
    },
)
def test_progress_does_not_end_inside_a_command(monkeypatch, live, shown):
    monkeypatch.setenv("COLUMNS", "24")
    screen = Typed()
    StderrConsole(VirtualClock(), screen, live=live).waiting("waiting for `keel mesh up`")
    assert screen.getvalue() == shown


def test_the_report_of_a_bug_fits_the_terminal_of_standard_error():
    operator, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (24, 50))
    code = "from keel.__main__ import guarded; guarded('keel.no_such_module')"
    environment = os.environ | {"COLUMNS": ""}
    subprocess.run([sys.executable, "-c", code], stderr=terminal, env=environment, timeout=60)
    os.close(terminal)
    hint = os.read(operator, 4096).decode().partition("keel: hint:")
    os.close(operator)
    lines = "".join(hint[1:]).splitlines()
    assert len(lines) > 1
    assert max(map(len, lines)) <= 50
