"""The layout of --help, of the man pages' paragraphs, and of a dry run."""

import re

import pytest

from keel.cli import help_text, manual, parser, render
from keel.cli.command_tree import TREE
from keel.cli.command_types import Command, Entry, Group
from keel.results.outcome import Plan, Step, Waiting

GROUPS = {path: node for path, node in TREE.paths().items() if isinstance(node, Group)}


def two_paragraphs(host):
    """Do the first thing.

    The second paragraph
    has two lines in the source.
    """


def test_help_keeps_the_paragraphs_of_a_docstring(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    entry = Entry("act", "act", lambda: Command(run=two_paragraphs, example="keel act"))
    shown = parser.build("keel act", entry).format_help()
    assert "\nDo the first thing.\n\nThe second paragraph has two lines in the source.\n" in shown


def test_a_man_page_keeps_paragraphs():
    description = manual.everything()["keel-mesh-etcd.8"].partition('.SH "DESCRIPTION"\n')[2]
    assert description.startswith("Manage the etcd cluster inside the mesh.\n.PP\nThe cluster")


@pytest.mark.parametrize(
    ("columns", "width"), [("60", 58), ("500", 98), ("3", 38), ("0", 78), ("wide", 78)]
)
def test_the_width_follows_the_terminal_within_limits(monkeypatch, columns, width):
    monkeypatch.setenv("COLUMNS", columns)
    assert help_text.width() == width


def test_commands_and_options_are_not_broken_across_lines():
    text = help_text.wrap_paragraphs("first run `keel mesh status` and add --without-quorum", 24)
    assert text.splitlines() == ["first run", "`keel mesh status` and", "add --without-quorum"]


def test_a_command_that_is_longer_than_a_line_stays_whole():
    assert help_text.wrap_paragraphs("`keel mesh etcd status`", 12) == "`keel mesh etcd status`"


@pytest.mark.parametrize("path", GROUPS)
def test_a_groups_help_lists_every_command_within_the_width(monkeypatch, path):
    monkeypatch.setenv("COLUMNS", "60")
    shown = parser.build(path, GROUPS[path]).format_help()
    listed = re.findall(r"^  ([a-z][a-z-]*)  ", shown, flags=re.MULTILINE)
    assert listed == [child.name for child in GROUPS[path].children]
    assert max(map(len, shown.splitlines())) <= 60


def test_every_heading_stands_above_an_existing_command():
    groups = [group for group in GROUPS.values() if isinstance(group, help_text.GroupWithHeadings)]
    assert groups
    for group in groups:
        assert set(group.headings) <= {child.name for child in group.children}


@pytest.mark.parametrize("path", TREE.paths())
def test_the_special_cases_are_the_last_heading(path):
    shown = parser.build(path, TREE.paths()[path]).format_help()
    below = shown.partition("\nspecial cases:\n")[2]
    assert set(re.findall(r"^(\w[\w ]*):$", below, re.MULTILINE)) <= {"options", "example"}


def test_the_help_of_replace_mentions_exports_only_as_a_special_case(monkeypatch):
    monkeypatch.setenv("COLUMNS", "60")
    shown = parser.build("keel mesh replace", TREE.paths()["keel mesh replace"]).format_help()
    usual, _, special = shown.partition("\n\n")[2].partition("\nspecial cases:\n")
    for option in ("--from", "--passphrase-file"):
        assert option not in usual
        assert f"\n  {option} " in special
    assert "\n  --key FILE  " in usual
    assert max(map(len, special.splitlines())) <= 60


STEP = Step(action="raise", subject="interface", why="bring up keel0")
WAIT = Waiting(what="the start of etcd", waiting_for="b", why="b is offline")
STEP_LINE = "  - bring up keel0"
WAIT_LINES = ["Pending:", "  - the start of etcd is waiting for b: b is offline"]
DRY_RUNS = {
    "steps": (Plan(steps=(STEP,)), "This command would:", [STEP_LINE]),
    "both": (Plan(steps=(STEP,), waiting=(WAIT,)), "This command would:", [STEP_LINE, *WAIT_LINES]),
    "only-waiting": (Plan(waiting=(WAIT,)), "There is nothing to do yet.", WAIT_LINES),
    "empty": (Plan(), "There is nothing to do.", []),
}


@pytest.mark.parametrize(("plan", "heading", "lines"), DRY_RUNS.values(), ids=DRY_RUNS)
def test_a_dry_run_says_that_nothing_was_changed(plan, heading, lines):
    first = f"Dry run: nothing was changed. {heading}"
    assert render.plan_text(plan).splitlines() == [first, *lines]
    assert render.plan_list(plan).splitlines() == lines
