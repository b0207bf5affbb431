"""docs/commands.md, which is generated from the parser."""

import re

import pytest

from keel.cli import command_reference, parser
from keel.cli.command_tree import TREE
from tests.cli.manual_kit import VERBS
from tests.conventions.docs_kit import COMMANDS


@pytest.mark.parametrize("columns", ["40", "200"])
def test_the_page_is_current_in_a_terminal_of_any_width(monkeypatch, columns):
    monkeypatch.setenv("COLUMNS", columns)
    generated = command_reference.page()
    assert COMMANDS.read_text().splitlines() == generated.splitlines(), "run `make commands`"


def test_every_command_is_in_an_index_and_has_a_section_with_its_options():
    page = command_reference.page()
    for words, verb in VERBS:
        assert f"| [`{words}`](#" in page
        _, rest = page.split(f"\n### {words}\n")
        _, synopsis, text, example, *_ = rest.split("```")
        offered = parser.build(words, TREE.paths()[words]).long_options()
        options = set(offered) - {"--help", "--verbose", "--color"}
        assert set(re.findall(r"--[a-z0-9-]+", synopsis)) == options
        explained = set(re.findall(r"^\| `(--[a-z0-9-]+)", text, re.MULTILINE))
        assert explained == options - {"--json", "--dry-run"}
        assert example.strip() == verb.example


def test_the_bars_between_choices_do_not_split_a_cell():
    assert r"| `--color auto\|always\|never` |" in command_reference.page()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("with --dry-run or -v: read-only", "with `--dry-run` or `-v`: read-only"),
        ("TCP/IP in /etc/keel/spec.yaml.", "TCP/IP in `/etc/keel/spec.yaml`."),
        ("run `keel diff --json >/tmp/*`", "run `keel diff --json >/tmp/*`"),
        ("<none> in *.db or quota_mb", r"\<none> in \*.db or quota_mb"),
    ],
)
def test_options_and_paths_become_code_and_other_text_stays_text(text, expected):
    assert command_reference.markdown(text) == expected
