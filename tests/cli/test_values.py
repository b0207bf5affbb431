"""Every command accepts the same spellings of a value, because each kind has one reader."""

import io
import os
import shlex
from pathlib import Path

import pytest

from keel.cli import values
from keel.cli.command_tree import TREE
from keel.cli.parser import build, parse
from keel.cli.prompt import ask_name
from keel.entrypoints.command import main
from keel.results.errors import UsageError
from tests.cases import cases
from tests.cli.manual_kit import VERBS
from tests.cli.token_prompt_kit import TOKEN
from tests.cli.typed import Typed, streams
from tests.fakes.machine import RecordingConsole
from tests.flow.arranged import given
from tests.flow.growing import three_voters

world = given(three_voters)
WORDS = {
    "CHECK",
    "USER",
    "TIME",
    "FINGERPRINT",
    "PACKAGE",
    "INTERFACE",
    "ADDRESS:PORT",
    "NAME=ADDRESS:PORT",
    "PORT",
    "REVISION",
}
"""The metavars for which `read_word` is the right reader."""


def options(*words):
    return parse(TREE, ["mesh", *words]).options


def run(world, *argv):
    output = io.StringIO()
    status = main(argv, stdout=output, stderr=output, make_host=lambda *_: world.host("a"))
    return status, output.getvalue()


def test_every_argument_is_of_a_known_kind():
    """A new metavar needs a decision: a path, for example, must not be read as a word."""
    metavars = {
        argument.metavar
        for path, _ in VERBS
        for argument in build(path, TREE.paths()[path])._actions
        if argument.nargs != 0 and not argument.choices
    }
    assert metavars - WORDS - set(values.READERS) == set()


@pytest.mark.parametrize(
    "line",
    [
        "remove {} --dry-run",
        "trust add --root {} --dry-run",
        "etcd leader {} --dry-run",
        "etcd compare {}",
        "etcd signer move {} --dry-run",
    ],
)
def test_every_spelling_of_a_member_names_that_member(world, line):
    member = world.loaded("b")
    address = member.address
    spellings = (
        *("B", "b\r", " b ", "\u201cb\u201d", "\u200bb", "member/b", member.key.upper()),
        *(f"[{address}]", f"{address}/128", address.exploded, str(address).upper()),
    )
    expected = run(world, "mesh", *line.format("b").split())
    assert expected[0] == 0
    for spelling in spellings:
        status, output = run(world, "mesh", *(word.format(spelling) for word in line.split()))
        output = output.replace(str(address), "b").replace(member.key, "b")
        assert (status, output.split()) == (0, expected[1].replace(str(address), "b").split())


def test_a_name_that_confirms_is_read_like_any_other():
    assert options("leave", "--confirm", "Web-3\r")["confirm"] == "web-3"
    with streams(Typed("Web-3\u00a0\r\n")):
        assert ask_name(RecordingConsole(), "web-3", None, yes=False) == "web-3"


@cases(
    "words, name, value",
    {
        "an invite as keel prints it": (("invite", "--cancel", "invite/12AB"), "cancel", "12ab"),
        "a user": (("etcd", "credentials", "p", "--owner", "Ana\r"), "owner", "Ana"),
        "a fingerprint": (
            ("etcd", "credentials", "--acknowledge", "AB:CD\r"),
            "acknowledge",
            "AB:CD",
        ),
        "a command": (("etcd", "credentials", "--run", "echo 'A'\r"), "run", "echo 'A'"),
        "a choice": (("etcd", "rotate-ca", "start\r"), "step", "start"),
        "a repeated option": (("etcd", "reset", "--dead", "B", "--dead", "c"), "dead", ["b", "c"]),
        "a path with blanks": (("join", "--token-file", " My Token"), "token_file", " My Token"),
    },
)
def test_invisible_characters_from_a_paste_are_stripped(words, name, value):
    assert options(*words)[name] == value


def test_a_tilde_that_the_shell_did_not_expand_means_the_home_directory(monkeypatch):
    monkeypatch.setenv("HOME", "/home/ana")
    assert options("join", "--token-file=~/token")["token_file"] == "/home/ana/token"
    assert options("etcd", "credentials", "--out=~/new")["out"] == Path("/home/ana/new")


@cases(
    "line, cause",
    {
        "CRLF script": ("recovery-key 'new\r'", "Save the script with LF line endings"),
        "blank name": ("remove ' '", "the value is blank. Check for a shell variable"),
        "blank path": ("recovery-key ' '", "the path is blank. Check for a shell variable"),
        "long path": (f"etcd signer replace --from {'n' * 256}", "the path is too long"),
        "not UTF-8": ("remove name\udce9", "bytes that are not UTF-8"),
        "no standard output": ("recovery-key -", "standard input or output is not supported"),
        "en dash": ("etcd signer export \u2013dry-run", "Type `--dry-run`"),
        "em dash": ("etcd upgrade \u2014dry-run", "Type `--dry-run`"),
        "two values": ("trust add --root b --root c", "was given twice"),
        "token as an ID": (f"invite --cancel {TOKEN}", "do not put a token on the command line"),
    },
)
def test_a_value_that_would_be_misread_is_refused_with_the_cause(line, cause):
    with pytest.raises(UsageError) as caught:
        options(*shlex.split(line))
    assert cause in caught.value.summary()
    assert TOKEN[6:46] not in caught.value.summary()


def test_a_relative_path_in_a_deleted_directory_is_refused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    tmp_path.rmdir()
    with pytest.raises(UsageError, match="the current directory was deleted"):
        options("recovery-key", "new")
    assert options("recovery-key", "/new")["file"] == Path("/new")


def test_spec_check_reads_a_link_and_a_pipe(world, tmp_path):
    link = tmp_path / "link.yaml"
    link.symlink_to(world.host("a").paths.spec)
    reading, writing = os.pipe()
    os.write(writing, link.read_bytes())
    os.close(writing)
    for file in (str(link), f"/dev/fd/{reading}"):
        assert run(world, "spec", "check", file) == (0, f"{file} is valid.\n")
    os.close(reading)
