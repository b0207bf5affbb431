"""Generates docs/commands.md, which has the texts of --help and of the man pages as Markdown.

Usage: python3 -m keel.cli.command_reference FILE
"""

import re
import sys
from argparse import ArgumentParser
from collections.abc import Iterable, Iterator
from pathlib import Path

from keel.cli import help_text, manual, parser
from keel.cli.command_tree import TREE
from keel.cli.command_types import Command, Group

INTRODUCTION = """\
<!-- Generated from keel/cli by `make commands`. Do not edit. -->

# Commands

This page describes every command, in the words of `--help` and the man pages.
Other pages have [the settings](spec.md) and [the exit statuses](reference.md#exit-statuses).

With `--json`, a command prints its result as [JSON](json.md). With `--dry-run`, a command shows
what it would do, and changes nothing."""
IN_INTRODUCTION = ("--json", "--dry-run")

TEXT_WIDTH = 100
USAGE_WIDTH = 80  # a browser does not wrap a code block

_CODE = re.compile(
    r"""(
        `[^`]+`                                 # already quoted
        | (?<![\w-]) --?[a-z][a-z0-9-]*         # an option
        | (?<![^\s(]) /[\w./-]*[\w/]            # an absolute path
    )""",
    re.VERBOSE,
)
_MARKUP = re.compile(r"[\\*<\[~$]|\b_")
_USAGE_PART = re.compile(r"\[[^]]*\]+|--\S+ [A-Z]\S*|\S+")


def page() -> str:
    blocks = [INTRODUCTION]
    for path, node in TREE.paths().items():
        if isinstance(node, Group):
            blocks += _group(path, node)
    return "\n\n".join(blocks) + "\n"


def _group(path: str, group: Group) -> Iterator[str]:
    """Yield the chapter of a group: its index, and a section for each of its own commands."""
    yield f"## {path}"
    yield _paragraphs(group.description)
    for heading, children in help_text.by_heading(group).items():
        rows = [(_link(f"{path} {child.name}"), child.summary) for child in children]
        yield _table(heading, rows)
    if group is TREE:
        yield "Every command accepts these options, except `--version`, which only `keel` accepts."
        yield from _arguments(parser.build(path, group))
    for child in group.children:
        if not isinstance(child, Group):
            yield from _command(f"{path} {child.name}", child.load())


def _command(path: str, command: Command) -> Iterator[str]:
    options = manual.own_parser(path, command)
    usual, special = help_text.split_special(command.description)
    yield f"### {path}"
    yield f"```\n{_synopsis(options)}\n```"
    yield _paragraphs(usual)
    if special:
        yield "**Special cases**"
        yield _paragraphs(special)
    yield from _arguments(options)
    yield f"Example:\n\n```\n{command.example}\n```"


def _synopsis(options: ArgumentParser) -> str:
    """Wrap the usage. argparse's own line breaks depend on the terminal and on Python's version."""
    lines = [options.prog]
    for part in _USAGE_PART.findall(manual.usage(options)):
        if len(f"{lines[-1]} {part}") > USAGE_WIDTH:
            lines.append(f"    {part}")
        else:
            lines[-1] += f" {part}"
    return "\n".join(lines)


def _arguments(options: ArgumentParser) -> Iterator[str]:
    """Yield the table of the arguments, unless the introduction explains them all."""
    arguments = manual.arguments(options)
    if rows := [(f"`{term}`", text) for term, text in arguments if term not in IN_INTRODUCTION]:
        yield _table("argument", rows)


def _table(heading: str, rows: Iterable[tuple[str, str]]) -> str:
    """Each row has a term in Markdown, and its description in plain text."""
    lines = [f"| {heading} | description |", "|---|---|"]
    for term, text in rows:
        cells = (cell.replace("|", "\\|") for cell in (term, markdown(text)))
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def _link(path: str) -> str:
    return f"[`{path}`](#{path.replace(' ', '-')})"


def _paragraphs(text: str) -> str:
    return help_text.wrap_paragraphs(markdown(text), TEXT_WIDTH)


def markdown(text: str) -> str:
    """Format options and paths as code, and escape what a forge would take for markup."""
    parts = _CODE.split(text)  # text and code alternate
    parts[::2] = [_MARKUP.sub(r"\\\g<0>", plain) for plain in parts[::2]]
    parts[1::2] = [f"`{code.strip('`')}`" for code in parts[1::2]]
    return "".join(parts)


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(page())
