"""Breaks text for people into lines that fit a terminal.

A line breaks only between words. A command counts as one word, so that it can be pasted. A word
that is longer than a line stays whole, on a line of its own.
"""

import os
import re
from typing import TextIO

DEFAULT_COLUMNS = 80
INDENT = "  "

_WORD = re.compile(
    # A command without quotes is the rest of its line, as in "1. on b: keel mesh join".
    r"(?:^|(?<=[:#] ))(?<!usage: )keel (?:mesh|spec|network|diff)\b(?: \S+)*"
    # A token stays beside the name of the node that is to use it.
    r"|^\S+: keel\d+\.\S+"
    # A number stays beside its unit.
    r"|\d[\d.]* (?:ms|s|min|minutes|hours|days|[kMG]i?B|%)(?![\w-])\S*"
    # A word may contain a quoted command.
    r"|(?:`[^`\n]+`|\S)+"
)
_COLOR = r"\x1b\[[0-9;]*m"
_LABEL = re.compile(
    rf" *(?:keel: )?(?:(?:{_COLOR})?(?:error|warning|hint|evidence):(?:{_COLOR})? |- |\d+\. )?"
)


def columns_of(stream: TextIO) -> int | None:
    """Return the width of the stream's terminal, or None if the stream is not a terminal.

    shutil.get_terminal_size() looks only at standard output.
    """
    try:
        if not stream.isatty():
            return None
    except ValueError:  # The stream is closed.
        return None
    try:
        columns = int(os.environ.get("COLUMNS") or os.get_terminal_size(stream.fileno()).columns)
    except (OSError, ValueError):
        columns = 0
    return columns if columns > 0 else DEFAULT_COLUMNS  # A serial console reports 0.


def for_stream(text: str, stream: TextIO) -> str:
    """Fit the text to the stream's terminal. A file, a pipe or the journal gets it unchanged."""
    columns = columns_of(stream)
    return text if columns is None else fit(text, columns)


def fit(text: str, columns: int) -> str:
    """Break the lines that are too long.

    If a line begins with a label such as "hint: ", its continuation is indented by that width.
    """
    lines = []
    for line in text.split("\n"):
        lines += [line] if _length(line) <= columns else _hanging(line, columns)
    return "\n".join(lines)


def _hanging(line: str, columns: int) -> list[str]:
    text = _LABEL.sub("", line, count=1)
    label = line.removesuffix(text)
    indent = " " * _length(label) if label.strip() else label + INDENT
    first, *rest = wrap(text, columns, first=label, indent=indent)
    if label.strip() and _length(first) > columns >= _length(word := first.removeprefix(label)):
        first, rest = label.rstrip(), [indent + word, *rest]
    return [moved_left(one, columns) for one in (first, *rest)]


def moved_left(line: str, columns: int) -> str:
    """Give up a part of the indent, if a long command then fits."""
    excess = _length(line) - columns
    return line.removeprefix(" " * excess)


def wrap(text: str, columns: int, *, first: str = "", indent: str = "") -> list[str]:
    """Return the lines of one paragraph. `first` begins the first line, and `indent` the others."""
    words = _WORD.findall(text)
    lines = [first + "".join(words[:1])]
    for word in words[1:]:
        if _length(lines[-1]) + 1 + _length(word) <= columns:
            lines[-1] += f" {word}"
        else:
            lines.append(indent + word)
    return lines


def _length(text: str) -> int:
    return len(re.sub(_COLOR, "", text) if "\x1b" in text else text)
