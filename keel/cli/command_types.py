"""What a command is: its arguments, the function that runs it, and the report that it returns."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct

from keel import codec
from keel.errors import Exit


class Report(Struct, frozen=True, kw_only=True):
    """A command's output: `text` (or with --json `document`) to stdout, `notes` to stderr."""

    text: str = ""
    document: object = None
    notes: tuple[str, ...] = ()
    exit: Exit = Exit.DONE


def report(
    schema: str,
    text: str,
    /,
    *,
    notes: Iterable[str] = (),
    exit: Exit = Exit.DONE,
    **fields: object,
) -> Report:
    document = {"schema": schema, **codec.to_json(fields)}
    return Report(text=text, document=document, notes=tuple(notes), exit=exit)


def changes_text(changed: Iterable[str]) -> str:
    return "\n".join(changed) or "already so"


RESUME = "run it again; it goes on where it stopped"

Answer = Report | Iterator[Report]
"""A command may yield reports while it runs; the last one's exit status counts."""

Argument = Callable[[Any], object]  # adds itself to an ArgumentParser, or to a group of one


def argument(name: str, metavar: str | None, text: str, **settings: Any) -> Argument:
    """An argument or an option with a value; `settings` go to ArgumentParser.add_argument."""
    return lambda parser: parser.add_argument(name, metavar=metavar, help=text, **settings)


def flag(name: str, text: str, **settings: Any) -> Argument:
    return lambda parser: parser.add_argument(name, action="store_true", help=text, **settings)


def either(*arguments: Argument) -> Argument:
    def add(parser: Any) -> None:
        group = parser.add_mutually_exclusive_group()
        for add_argument in arguments:
            add_argument(group)

    return add


def absolute(text: str) -> Path:
    return Path(text).absolute()


class Command(Struct, frozen=True, kw_only=True):
    run: Callable[..., Answer]
    """Takes the host and, by name, the arguments. Its docstring is the text of --help."""
    example: str
    arguments: tuple[Argument, ...] = ()
    changes: bool = False
    """Adds --dry-run, which runs the command up to its first change (keel.ports.Host.begin)."""
    read_only: Callable[[Mapping[str, Any]], object] = lambda _: False
    """Whether a command that `changes` leaves everything alone with these arguments."""
    needs_root: bool = True
    own_files_only: Callable[[Mapping[str, Any]], object] = lambda _: False
    """Whether a command that `needs_root` does without it with these arguments."""
    resume: str = RESUME  # the hint after Ctrl-C

    @property
    def description(self) -> str:
        return " ".join((self.run.__doc__ or "").split())

    @property
    def previews(self) -> bool:
        """Whether `run` takes `dry_run` and shows a preview of its own."""
        return "dry_run" in self.run.__code__.co_varnames


def reads(
    example: str, *arguments: Argument, **fields: Any
) -> Callable[[Callable[..., Answer]], Command]:
    """The decorator that makes a Command of a function."""
    return lambda run: Command(run=run, example=example, arguments=arguments, **fields)


changes = partial(reads, changes=True)


class Entry(Struct, frozen=True):
    """A command as its group lists it, before its module is loaded."""

    name: str
    summary: str
    load: Callable[[], Command]


class Group(Struct, frozen=True, kw_only=True):
    """A word that other words follow, such as `keel mesh`."""

    name: str
    summary: str
    description: str
    children: tuple[Group | Entry, ...]

    def paths(self) -> dict[str, Group | Entry]:
        """This group and everything below it, by the words that lead there."""
        paths: dict[str, Group | Entry] = {self.name: self}
        for child in self.children:
            below = child.paths() if isinstance(child, Group) else {child.name: child}
            paths |= {f"{self.name} {path}": node for path, node in below.items()}
        return paths
