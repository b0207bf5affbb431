"""Every command that a text tells the operator to run exists."""

import ast
import functools
import re
import shlex
import tokenize
from pathlib import Path

import pytest

import keel
from keel.cli.command_tree import TREE
from keel.cli.command_types import Group
from keel.cli.parser import build

REPOSITORY = Path(keel.__file__).parent.parent
QUOTED = re.compile(r"\\?`(keel(?: [^`\\]*)?)\\?`")
FENCED = re.compile(r"^```\w*\n(.*?)^```$", re.MULTILINE | re.DOTALL)
HOLE = "VALUE"
"""The placeholder for a field of an f-string."""


def said_in_python(path):
    """Yield a module's string literals, with placeholders filled in, and its comments.

    Comments are extracted only if one may name a command, because tokenizing is slow.
    """
    text = path.read_text()
    tree = ast.parse(text)
    inside = {
        id(part)
        for node in ast.walk(tree)
        if isinstance(node, ast.JoinedStr)
        for part in node.values
    }
    for node in ast.walk(tree):
        if isinstance(node, ast.JoinedStr):
            yield "".join(
                str(part.value) if isinstance(part, ast.Constant) else HOLE for part in node.values
            )
        elif isinstance(node, ast.Constant) and id(node) not in inside:
            yield str(node.value)
    if not re.search(r"#.*`keel", text):
        return
    with path.open("rb") as file:
        yield from (
            t.string for t in tokenize.tokenize(file.readline) if t.type == tokenize.COMMENT
        )


def said_in_text(path):
    """Yield a document's text, and each line of a fenced block that starts with `keel`."""
    text = path.read_text()
    yield text
    for block in FENCED.findall(text):
        lines = [line.partition("#")[0].strip() for line in block.splitlines()]
        yield from (f"`{line}`" for line in lines if line.startswith("keel "))


@functools.cache
def commands():
    """Return each quoted command with the file that contains it."""
    texts = [REPOSITORY / "README.md", *sorted((REPOSITORY / "docs").glob("*.md"))]
    texts += [p for p in sorted((REPOSITORY / "debian").rglob("*")) if p.is_file()]
    texts += [p for p in sorted((REPOSITORY / "systemd").rglob("*")) if p.is_file()]
    found = set()
    for path in (*sorted((REPOSITORY / "keel").rglob("*.py")), *texts):
        said = said_in_python(path) if path.suffix == ".py" else said_in_text(path)
        for text in said:
            for command in QUOTED.findall(text):
                found.add((str(path.relative_to(REPOSITORY)), " ".join(command.split())))
    return sorted(found)


def check(command):
    """Raise LookupError if the command or one of its options does not exist."""
    nodes, (path, *left) = TREE.paths(), shlex.split(command)
    while left and isinstance(nodes[path], Group) and not left[0].startswith("-"):
        paths = [f"{path} {name}" for name in left.pop(0).split("|")]  # a|b stands for both
        if missing := set(paths) - set(nodes):
            raise LookupError(f"there is no {missing}")
        path = paths[0]
    known = {*build(path, nodes[path]).long_options(), "-h", "-v"}
    for word in (part.strip("[]") for part in left):  # a synopsis has brackets
        if word.startswith("-") and word.partition("=")[0] not in known:
            raise LookupError(f"{command} has no {word}")


def test_the_search_finds_known_commands():
    found = {command for _, command in commands()}
    assert {"keel mesh status", "keel spec apply", "keel mesh invite --cancel ID"} <= found
    assert len(found) > 20


@pytest.mark.parametrize(
    "command",
    ["keel mesh fly", "keel fly", "keel mesh etcd fly --now", "keel mesh join --fly", "keel --fly"],
)
def test_the_check_rejects_an_unknown_command_or_option(command):
    with pytest.raises(LookupError):
        check(command)


def test_every_quoted_command_exists():
    wrong = []
    for where, command in commands():
        try:
            check(command)
        except LookupError as error:
            wrong.append(f"{where}: `{command}`: {error}")
    assert not wrong, "\n".join(wrong)
