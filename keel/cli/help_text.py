"""Formats the text of --help for the terminal: wrapped paragraphs and lists of commands."""

import re
import shutil
from collections.abc import Mapping, Sequence
from typing import Any

from keel.cli.command_types import Argument, Entry, Group
from keel.text.wrapping import wrap

MIN_COLUMNS = 40
MAX_COLUMNS = 100  # longer lines are hard to read
RIGHT_MARGIN = 2

SPECIAL_CASES = "special cases"
"""The last heading. It lists what a mesh with a recovery key normally does not need."""
_SPECIAL_PARAGRAPH = "\n\nSpecial cases:\n\n"

QUOTED_COMMAND = re.compile("`([^`]+)`")


class GroupWithHeadings(Group, frozen=True, kw_only=True):
    """A group whose commands --help lists under headings."""

    headings: Mapping[str, str]
    """Maps the name of a command to the heading that begins above it."""
    common: Mapping[str, tuple[str, ...]] = {}
    """The commands of the short help by their headings, without this group's name."""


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
    """Return the length of a line of help."""
    columns = shutil.get_terminal_size().columns
    return min(max(columns, MIN_COLUMNS), MAX_COLUMNS) - RIGHT_MARGIN


def paragraphs(text: str) -> list[str]:
    return text.split("\n\n")


def wrap_paragraphs(text: str, line_length: int) -> str:
    return "\n\n".join("\n".join(wrap(paragraph, line_length)) for paragraph in paragraphs(text))


def short_help(tree: Group, argv: Sequence[str], line_length: int) -> str | None:
    """Return the common commands, if the command line is only the name of a group that has some."""
    nodes = tree.paths()
    path = " ".join((tree.name, *argv))
    group = nodes.get(path)
    if not isinstance(group, GroupWithHeadings) or not group.common:
        return None
    sections = {
        heading: {name: nodes[f"{path} {name}"].summary for name in names}
        for heading, names in group.common.items()
    }
    more = wrap_paragraphs(f"Run `{path} --help` for all commands.", line_length)
    return f"usage: {path} COMMAND ...\n\n{_two_columns(sections, line_length)}\n\n{more}"


def command_list(group: Group, line_length: int) -> str:
    """Return the group's commands with their summaries, in two columns."""
    sections = {
        heading: {child.name: child.summary for child in children}
        for heading, children in by_heading(group).items()
    }
    return _two_columns(sections, line_length)


def _two_columns(sections: Mapping[str, Mapping[str, str]], line_length: int) -> str:
    """`sections` has the commands' summaries, by heading and by name."""
    name_width = max(len(name) for summaries in sections.values() for name in summaries)
    lines = []
    for heading, summaries in sections.items():
        lines.append(f"\n{heading}:")
        for name, summary in summaries.items():
            left = f"  {name:{name_width}}  "
            lines += wrap(summary, line_length, first=left, indent=" " * len(left))
    return "\n".join(lines).strip()
