"""The man pages and shell completions that the package build generates."""

import re
import subprocess

import pytest

from keel.cli import manual, parser
from keel.cli.command_tree import TREE
from tests.cli.manual_kit import VERBS

MADE = manual.everything()
PAGES = {name: text for name, text in MADE.items() if name.endswith(".8")}


def plain(roff):
    return roff.replace("\\-", "-").replace("\\(aq", "'").replace("\\e", "\\")


def complete(typed):
    """Press Tab in bash after the last word. FILE stands for bash's own offer of file names."""
    tab = """
        compopt() { COMPREPLY=(FILE); }
        COMP_WORDS=("$@" later) COMP_CWORD=$(($# - 1))
        _keel
        echo "${COMPREPLY[@]}"
    """
    argv = ["bash", "-c", MADE["keel.bash"] + tab, "bash", *typed]
    done = subprocess.run(argv, capture_output=True, text=True, check=True)
    assert done.stderr == ""
    return done.stdout.split()


def chapters():
    """Map each command to its section, over all pages."""
    found: dict[str, str] = {}
    for text in PAGES.values():
        commands = plain(text).split('.SH "COMMANDS"')[1].split('\n.SH "OPTIONS"')[0]
        for chapter in commands.split("\n.SS ")[1:]:
            title, _, body = chapter.partition("\n")
            assert title.strip('"') not in found, f"{title} stands on two pages"
            found[title.strip('"')] = body
    return found


def test_the_man_pages_have_exactly_one_section_for_each_command():
    assert set(chapters()) == {words for words, _ in VERBS} | {"keel mesh trust"}


def test_the_special_cases_have_their_own_section():
    sections = (text.partition('.SH "SPECIAL CASES"')[2] for text in PAGES.values())
    assert re.findall(r'^\.SS "keel mesh (.*)"', "".join(sections), re.MULTILINE) == [
        "unblock",
        "trust",
        "trust list",
        "trust add",
        "trust drop",
        "etcd form",
    ]


@pytest.mark.parametrize("name", PAGES)
def test_a_page_has_its_sections_in_order(name):
    assert re.findall(r'^\.SH "(.*)"', MADE[name], re.MULTILINE) == [
        "NAME",
        "SYNOPSIS",
        "DESCRIPTION",
        "COMMANDS",
        *(["SPECIAL CASES"] if "mesh" in name else []),
        "OPTIONS",
        "EXIT STATUS",
        "FILES",
        "ENVIRONMENT",
        "EXAMPLES",
        "SEE ALSO",
    ]


@pytest.mark.parametrize("name", [*PAGES, "keel.spec.5"])
def test_no_line_of_text_is_mistaken_for_a_roff_request(name):
    allowed = (".TH", ".SH", ".SS", ".TP", ".B ", ".PP", ".br", ".nf", ".fi")
    for line in MADE[name].splitlines():
        assert not line.startswith("'")
        assert not line.startswith(".") or line.startswith(allowed), line


@pytest.mark.parametrize(("words", "verb"), VERBS, ids=[words for words, _ in VERBS])
def test_an_example_is_a_command_line_that_parses(words, verb):
    line = verb.example.partition("&&")[0].partition("|")[0].partition(">")[0].split()
    assert line[: len(words.split())] == words.split()
    chosen = parser.parse(TREE, line[1:])
    assert chosen.command is verb


def test_completion_and_chapters_have_every_command_and_the_same_options():
    for words, _ in VERBS:
        *parent, name = words.split()
        assert name in complete([*parent, ""])
        documented = re.findall(r"^\.B (--[a-z-]+)", chapters()[words], re.MULTILINE)
        offered = complete([*parent, name, "--"])
        assert set(offered) == {*documented, "--help", "--verbose", "--color"}


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        (["keel", "spec", "ch"], ["check"]),
        (["/usr/bin/keel", "spec", "ch"], ["check"]),
        (["keel", "mesh", "etcd", "rotate-ca", "--algorithm", "r"], ["rsa4096"]),
        (["keel", "spec", "show", "--j"], ["--json"]),
        (["keel", "-v", "spec", "sh"], ["show"]),
        (["keel", "--color", "al"], ["always"]),
        (["keel", "--color", "never", "spec", "ch"], ["check"]),
        (["keel", "mesh", "remove", "web-3", "--dr"], ["--dry-run"]),
        (["keel", "mesh", "join", "--token-file", "t.txt", "--j"], ["--json"]),
        (["keel", "mesh", "invite", "--life", "30m", "--w"], ["--wait"]),
        (["keel", "mesh", "remove", "t"], []),
        (["keel", "mesh", "remove", "--confirm", ""], []),
        (["keel", "mesh", "trust", "add", "--root", "t"], []),
        (["keel", "mesh", "invite", "--life", ""], []),
        (["keel", "mesh", "join", "--token-file", "t"], ["FILE"]),
        (["keel", "mesh", "etcd", "rotate-ca", "s"], ["start"]),
        (["keel", "mesh", "etcd", "signer", "export", ""], ["FILE"]),
        (["keel", "mesh", "etcd", "signer", "replace", "--from", ""], ["FILE"]),
        (["keel", "mesh", "etcd", "rotate-ca", "start", "--algorithm", "p"], ["p256"]),
        (["keel", "mesh", "etcd", "rotate-ca", "start", "s"], []),
        (["keel", "*", "it's", "spec", "*"], []),
        (["keel", "spec", "check", ""], ["FILE"]),
        (["keel", "spec", "check", "t"], ["FILE"]),
        (["keel", "spec", "check", "--j"], ["--json"]),
    ],
    ids=lambda typed: " ".join(typed),
)
def test_completion_offers_the_words_that_may_follow(typed, expected):
    assert complete(typed) == expected


def test_the_completions_program_can_stand_in_single_quotes_of_every_shell():
    program = MADE["keel.bash"].partition("sh -c '")[2].rpartition("'")[0]
    assert "keel mesh status" in program
    assert not set(program) & {"'", "\\"}
    assert f"sh -c '{program}' " in MADE["_keel"]
    assert f"sh -c '{program}' " in MADE["keel.fish"]
