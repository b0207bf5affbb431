"""The parts of a command: its arguments, the function that runs it, and its report."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct

from keel.formats import codec
from keel.results.errors import Exit

NOTHING_TO_DO = "Nothing to do."


class Color(Enum):
    """The values are the parameters of the terminal's escape sequence."""

    RED = "1;31"
    GREEN = "32"
    YELLOW = "33"


class Span(Struct, frozen=True):
    """A part of a line. The color adds emphasis only: the text must be clear without it."""

    text: str
    color: Color | None = None


Line = tuple[Span, ...]


class Report(Struct, frozen=True, kw_only=True):
    """The output of a command.

    `text` goes to standard output, or `document` with --json. `notes` go to standard error.
    """

    text: str = ""
    document: object = None
    notes: tuple[str, ...] = ()
    exit: Exit = Exit.DONE
    failed: bool = False
    """The status INCOMPLETE is due to a failure, and not to work that must wait."""
    verbose_text: str = ""
    """Replaces `text` with -v, if it is set."""
    idle: bool = False
    """A periodic command found nothing to do. Such a report is not written to the journal."""
    lines: tuple[Line, ...] = ()
    """`text` with colors. Replaces `text` if colors are wanted."""
    redraws: bool = False
    """On a terminal, the report replaces the previous report."""
    verbatim: bool = False
    """`text` is a value, such as a path or shell code. It is not wrapped, even on a terminal."""


def lines_report(lines: Iterable[Line], document: object, *, exit: Exit = Exit.DONE) -> Report:
    """Return a report whose text has colors."""
    colored = tuple(lines)
    text = "\n".join("".join(span.text for span in line) for line in colored)
    return Report(text=text, lines=colored, document=document, exit=exit)


def report(
    schema: str,
    text: str,
    /,
    *,
    notes: Iterable[str] = (),
    exit: Exit = Exit.DONE,
    verbatim: bool = False,
    **fields: object,
) -> Report:
    """Return a report whose JSON document consists of `schema` and `fields`."""
    document = {"schema": schema, **codec.to_json(fields)}
    return Report(text=text, document=document, notes=tuple(notes), exit=exit, verbatim=verbatim)


RESUME = "run the same command again to continue"

Answer = Report | Iterator[Report]
"""A command may yield reports while it runs; the last report sets the exit status."""

Argument = Callable[[Any], object]  # Adds an argument to a parser or to an argument group.


def argument(name: str, metavar: str | None, text: str, **settings: Any) -> Argument:
    """Define an argument that takes a value. `settings` go to ArgumentParser.add_argument."""
    return lambda parser: parser.add_argument(name, metavar=metavar, help=text, **settings)


def flag(name: str, text: str, **settings: Any) -> Argument:
    return lambda parser: parser.add_argument(name, action="store_true", help=text, **settings)


def either(*arguments: Argument) -> Argument:
    """Define arguments that exclude each other."""

    def add(parser: Any) -> None:
        group = parser.add_mutually_exclusive_group()
        for add_argument in arguments:
            add_argument(group)

    return add


def absolute(text: str) -> Path:
    return Path(text).absolute()


class Command(Struct, frozen=True, kw_only=True):
    run: Callable[..., Answer]
    """Receives the host, and the arguments by name. Its docstring is the text of --help."""
    example: str
    arguments: tuple[Argument, ...] = ()
    changes: bool = False
    """Adds --dry-run, which runs the command up to its first change (keel.ports.Host.begin)."""
    read_only: Callable[[Mapping[str, Any]], object] = lambda _: False
    """Whether these arguments make a command read-only although `changes` is set."""
    needs_root: bool = True
    own_files_only: Callable[[Mapping[str, Any]], object] = lambda _: False
    """Whether these arguments let any user run a command although `needs_root` is set."""
    resume: str = RESUME  # The hint that is printed after Ctrl-C.

    @property
    def description(self) -> str:
        """The paragraphs of the docstring, each on one line, with a blank line between them."""
        paragraphs = re.split(r"\n\s*\n", (self.run.__doc__ or "").strip())
        return "\n\n".join(" ".join(paragraph.split()) for paragraph in paragraphs)

    @property
    def previews(self) -> bool:
        """Whether `run` takes `dry_run` and prints its own preview."""
        return "dry_run" in inspect.signature(self.run).parameters

    @property
    def heeds_json(self) -> bool:
        """Whether `run` takes `as_json`, because --json changes more than its output."""
        return "as_json" in inspect.signature(self.run).parameters


def reads(
    example: str, *arguments: Argument, **fields: Any
) -> Callable[[Callable[..., Answer]], Command]:
    """Return a decorator that turns a function into a read-only Command."""
    return lambda run: Command(run=run, example=example, arguments=arguments, **fields)


changes = partial(reads, changes=True)
"""Like `reads`, for a command that changes something and therefore has --dry-run."""


class Entry(Struct, frozen=True):
    """A command in the list of its group. The command's module is loaded only when needed."""

    name: str
    summary: str
    load: Callable[[], Command]


class Group(Struct, frozen=True, kw_only=True):
    """A command that has subcommands, such as `keel mesh`."""

    name: str
    summary: str
    description: str
    children: tuple[Group | Entry, ...]

    def paths(self) -> dict[str, Group | Entry]:
        """Return this group and all its subcommands, by their full names."""
        paths: dict[str, Group | Entry] = {self.name: self}
        for child in self.children:
            below = child.paths() if isinstance(child, Group) else {child.name: child}
            paths |= {f"{self.name} {path}": node for path, node in below.items()}
        return paths
