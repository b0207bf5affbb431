"""Lays out the text of --help for the terminal: wrapped paragraphs and lists of commands."""

import os
import re
from collections.abc import Iterator, Mapping
from typing import Any

from keel.cli.command_types import Argument, Entry, Group

DEFAULT_COLUMNS = 80
MIN_COLUMNS = 40
MAX_COLUMNS = 100  # longer lines are hard to read
RIGHT_MARGIN = 2

SPECIAL_CASES = "special cases"
"""The last heading. It lists what a mesh with a recovery key normally does not need."""
_SPECIAL_PARAGRAPH = "\n\nSpecial cases:\n\n"

QUOTED_COMMAND = re.compile("`([^`]+)`")
_NO_BREAK_SPACE = "\u00a0"


class GroupWithHeadings(Group, frozen=True, kw_only=True):
    """A group whose commands --help lists under headings."""

    headings: Mapping[str, str]
    """Maps the name of a command to the heading that begins above it."""


def special(add: Argument) -> Argument:
    """Define an option that --help lists under the last heading."""

    def add_and_mark(parser: Any) -> None:
        action: Any = add(parser)
        action.is_special = True

    return add_and_mark


def split_special(description: str) -> tuple[str, str]:
    """Return the text before and after the paragraph "Special cases:" of a command's docstring."""
    usual, _, rest = description.partition(_SPECIAL_PARAGRAPH)
    return usual, rest


def by_heading(group: Group) -> dict[str, list[Group | Entry]]:
    """Return the group's commands under their headings, in the order of --help."""
    headings = group.headings if isinstance(group, GroupWithHeadings) else {}
    sections: dict[str, list[Group | Entry]] = {}
    heading = "commands"
    for child in group.children:
        heading = headings.get(child.name, heading)
        sections.setdefault(heading, []).append(child)
    return sections


def special_paths(tree: Group) -> set[str]:
    """Return the full names of the commands and groups under a last heading, at any depth."""
    found: set[str] = set()
    for path, group in tree.paths().items():
        if not isinstance(group, GroupWithHeadings):
            continue
        for child in by_heading(group).get(SPECIAL_CASES, ()):
            names = child.paths() if isinstance(child, Group) else (child.name,)
            found |= {f"{path} {name}" for name in names}
    return found


def width() -> int:
    """Return the length of a line of help.

    shutil.get_terminal_size() would do the same, but its module loads three compression libraries.
    """
    try:
        columns = int(os.environ.get("COLUMNS") or os.get_terminal_size().columns)
    except (OSError, ValueError):
        columns = 0
    if columns <= 0:  # a serial console reports 0
        columns = DEFAULT_COLUMNS
    return min(max(columns, MIN_COLUMNS), MAX_COLUMNS) - RIGHT_MARGIN


def paragraphs(text: str) -> list[str]:
    return text.split("\n\n")


def wrap_paragraphs(text: str, line_length: int) -> str:
    return "\n\n".join("\n".join(wrap(paragraph, line_length)) for paragraph in paragraphs(text))


def wrap(text: str, line_length: int) -> list[str]:
    """Break the text into lines. Options, paths and quoted commands stay whole, for copying."""

    def keep_together(command: re.Match[str]) -> str:
        fits = len(command[0]) < line_length
        return command[0].replace(" ", _NO_BREAK_SPACE) if fits else command[0]

    protected = QUOTED_COMMAND.sub(keep_together, text)
    import textwrap  # slow to import, and seldom needed

    lines = textwrap.wrap(protected, line_length, break_on_hyphens=False, break_long_words=False)
    return [line.replace(_NO_BREAK_SPACE, " ") for line in lines]


def command_list(group: Group, line_length: int) -> str:
    """Return the group's commands with their summaries, in two columns."""
    return "\n".join(_command_lines(group, line_length)).strip()


def _command_lines(group: Group, line_length: int) -> Iterator[str]:
    name_width = max(len(child.name) for child in group.children)
    for heading, children in by_heading(group).items():
        yield f"\n{heading}:"
        for child in children:
            left = f"  {child.name:{name_width}}  "
            for line in wrap(child.summary, line_length - len(left)):
                yield left + line
                left = " " * len(left)
