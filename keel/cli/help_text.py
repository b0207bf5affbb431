"""Lays out the text of --help for the terminal: wrapped paragraphs and lists of commands."""

import os
import re
from collections.abc import Iterator, Mapping

from keel.cli.command_types import Group

DEFAULT_COLUMNS = 80
MIN_COLUMNS = 40
MAX_COLUMNS = 100  # longer lines are hard to read
RIGHT_MARGIN = 2

QUOTED_COMMAND = re.compile("`([^`]+)`")
_NO_BREAK_SPACE = "\u00a0"


class GroupWithHeadings(Group, frozen=True, kw_only=True):
    """A group with so many commands that --help lists them under headings."""

    headings: Mapping[str, str]
    """Maps the name of a command to the heading that begins above it."""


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
    headings = {group.children[0].name: "commands"}
    if isinstance(group, GroupWithHeadings):
        headings |= group.headings
    name_width = max(len(child.name) for child in group.children)
    for child in group.children:
        if child.name in headings:
            yield f"\n{headings[child.name]}:"
        left = f"  {child.name:{name_width}}  "
        for line in wrap(child.summary, line_length - len(left)):
            yield left + line
            left = " " * len(left)
