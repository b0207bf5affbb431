"""Parses a command line into a command with its options.

The command's words are looked up in keel.cli.command_tree. argparse reads the options between and
after the words, and keel.cli.values reads each value.
"""

import re
import sys
from argparse import (
    Action,
    ArgumentError,
    ArgumentParser,
    ArgumentTypeError,
    Namespace,
    RawTextHelpFormatter,
)
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import pairwise
from typing import Any, NoReturn

from msgspec import Struct

import keel
from keel.cli import docs, help_text, suggest
from keel.cli.command_types import Command, Entry, Group, absolute
from keel.cli.values import READERS, UNSET_VARIABLE, read_word
from keel.results.errors import UsageError
from keel.text import wrapping

OPTION_HELP_COLUMN = 24
INDENT = 2  # argparse indents the text below a heading
COLOR_CHOICES = ("auto", "always", "never")
_TYPOGRAPHIC_DASH = re.compile("-?[\u2010-\u2015\u2212]+-?([a-z][a-z-]*(=.*)?)")
_WHOLE_TOKEN = re.compile(r"keel[0-9]+\.[A-Za-z0-9_-]{40}")  # must not match keel1.txt


class Invocation(Struct, frozen=True, kw_only=True):
    """A parsed command line. `path` is the command's full name, and `options` its arguments."""

    path: str
    command: Command
    options: Mapping[str, Any]
    json: bool
    verbose: bool
    color: str


class Parser(ArgumentParser):
    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        # argparse's colors would ignore --color, and replace the backticks around commands.
        self.color = False

    def error(self, message: str) -> NoReturn:
        """Raise UsageError instead of printing and exiting."""
        refuse_token(message)
        raise UsageError(message, command=self.prog)

    def format_help(self) -> str:
        """Wrap the options' help first. argparse would break lines inside an option's name."""
        width = help_text.width() - OPTION_HELP_COLUMN
        for action in self._actions:
            action.help = "\n".join(wrapping.wrap(action.help or "", width))
        text = re.sub(r"(?m)^ +$", "", super().format_help())  # argparse indents empty lines, too
        return wrapping.for_stream(text, sys.stdout)

    def long_options(self) -> list[str]:
        return [name for name in self._option_string_actions if name.startswith("--")]


class _StoreOnce(Action):
    """Rejects `--root a --root b`. argparse would silently drop the first value."""

    def __call__(self, *arguments: Any, **_: Any) -> None:
        _parser, values, value, *_option = arguments
        if getattr(values, self.dest) not in (self.default, value):
            raise ArgumentError(self, "the option was given twice, with different values")
        setattr(values, self.dest, value)


def parse(tree: Group, argv: Sequence[str]) -> Invocation:
    """Raises UsageError for a bad command line, and SystemExit(0) after --help or --version."""
    nodes = tree.paths()
    path = tree.name
    rest = list(argv)
    values = Namespace()
    unknown: list[str] = []
    while isinstance(node := nodes[path], Group):
        if leading := _pop_options(rest):
            unknown += build(path, node).parse_known_args(leading, values)[1]
        if not rest:
            break
        if rest[0] not in (child.name for child in node.children):
            refuse_token(rest[0])
            raise UsageError(
                f"unknown command `{path} {rest[0]}`. The commands are: {_names(node)}",
                command=suggest.help_topic(tree, path, rest),
                meant=suggest.command(tree, path, rest),
            )
        path += f" {rest.pop(0)}"
    parser = build(path, node)
    _check_words(parser, argv)
    try:
        unknown += parser.parse_known_args(rest, values)[1]
    except UsageError as error:  # a required option may be misspelled instead of missing
        known = parser.long_options()
        others = [word for word in rest if word.partition("=")[0] not in known]
        meant = suggest.option(path, others, known)
        raise UsageError(error.summary(), command=error.command, meant=meant) from None
    if unknown:
        refuse_token(" ".join(unknown))
        raise suggest.unknown_arguments(path, unknown, parser.long_options())
    if isinstance(node, Group):
        parser.error(f"`{path}` needs one of these commands: {_names(node)}")
    options = vars(values)
    common = {name: options.pop(name) for name in ("json", "verbose", "color")}
    return Invocation(path=path, command=node.load(), options=options, **common)


def _check_words(parser: Parser, argv: Sequence[str]) -> None:
    """Reject arguments that argparse would accept, but with a meaning that was not intended."""
    for previous, word in pairwise(("", *argv)):
        # An unset shell variable must not count as an omitted option. Without the option, the
        # command may do something else.
        if not word or re.fullmatch("--[^=]*=", word):
            parser.error(f"the value after `{word or previous}` is empty. {UNSET_VARIABLE}")
        # A word processor changes the hyphens of --dry-run, which then looks like a file name.
        if option := _TYPOGRAPHIC_DASH.fullmatch(word):
            parser.error(f"`{word}` begins with a typographic dash. Type `--{option[1]}` instead")
        if _WHOLE_TOKEN.search(word):
            refuse_token(word)


def _pop_options(words: list[str]) -> list[str]:
    """Remove and return the options before a group's next word. Only --color has a value."""
    options: list[str] = []
    while words and (words[0].startswith("-") or options[-1:] == ["--color"]):
        options.append(words.pop(0))
    return options


def _names(group: Group) -> str:
    return ", ".join(child.name for child in group.children)


def refuse_token(text: str) -> None:
    """Raise UsageError if the text has a token. The error omits it, as stderr may be a log."""
    if re.search(r"keel[0-9]+\.[A-Za-z0-9_-]", text):
        raise UsageError(
            "do not put a token on the command line, where every user of this host can read it."
            " Run `keel mesh join` without the token, and paste the token at the prompt",
            command="keel mesh join",
        )


def color_of(argv: Sequence[str]) -> str:
    """Return the value of the last --color, even from a command line that does not parse."""
    color = "auto"
    for previous, word in pairwise(("", *argv)):
        if previous == "--color" or word.startswith("--color="):
            color = word.removeprefix("--color=")
    return color if color in COLOR_CHOICES else "auto"


def build(path: str, node: Group | Entry) -> Parser:
    """Return the parser of one command or group."""
    target = node.load() if isinstance(node, Entry) else node
    width = help_text.width()
    usual, special = help_text.split_special(docs.localize(target.description))
    description = help_text.wrap_paragraphs(usual, width)
    parser = Parser(
        prog=path,
        description=description,
        formatter_class=partial(
            RawTextHelpFormatter, width=width, max_help_position=OPTION_HELP_COLUMN
        ),
        add_help=False,
        allow_abbrev=False,  # a new option could make an abbreviation in a script ambiguous
    )
    if isinstance(target, Group):
        parser.usage = f"{path} [OPTION ...] COMMAND ..."
        parser.description = f"{description}\n\n{help_text.command_list(target, width)}"
        parser.epilog = help_text.wrap_paragraphs(
            f"Run `{path} COMMAND --help` for details on a command.", width
        )
    else:
        parser.epilog = f"example:\n  {target.example}"
        add_arguments(parser, target)
        if special:
            _add_special_cases(parser, help_text.wrap_paragraphs(special, width - INDENT))
    _add_common_options(parser, with_version=" " not in path)
    return parser


def _add_special_cases(parser: Parser, text: str) -> None:
    """Move the special options under the last heading. They cannot be added there at first, because
    argparse keeps options that exclude each other under one heading."""
    group = parser.add_argument_group(help_text.SPECIAL_CASES, text)
    for action in parser._actions:
        if hasattr(action, "is_special"):
            parser._optionals._group_actions.remove(action)
            group._group_actions.append(action)


def _add_common_options(parser: Parser, *, with_version: bool) -> None:
    parser.add_argument("-h", "--help", action="help", help="show this help and exit")
    if with_version:
        parser.add_argument(
            "--version",
            action="version",
            version=f"keel {keel.VERSION}",
            help="show the version and exit",
        )
    parser.add_argument(
        "-v",
        "--verbose",
        action="store_true",
        help="show more detail, such as the programs that keel runs",
    )
    parser.add_argument(
        "--color",
        action="store",  # unlike other options, --color may be repeated
        choices=COLOR_CHOICES,
        default="auto",
        help="use color always, never, or only on a terminal (auto, the default)",
    )


def add_arguments(parser: ArgumentParser, command: Command) -> None:
    parser.register("action", None, _StoreOnce)
    for add in command.arguments:
        add(parser)
    for action in parser._actions:
        if action.nargs != 0:
            action.type = partial(_read_value, action.metavar, action.type or str)
    if command.changes:
        dry_run = "show what the command would do, and change nothing"
        parser.add_argument("--dry-run", action="store_true", help=dry_run)
    parser.add_argument("--json", action="store_true", help="print the result as JSON")


def _read_value(metavar: Any, convert: Any, text: str) -> Any:
    """Read the text with the reader for its metavar, then convert it to the argument's type."""
    if text == "-" and convert is absolute:
        raise ArgumentTypeError("expected a path. - for standard input or output is not supported")
    try:
        return convert(READERS.get(metavar, read_word)(text))
    except ValueError as error:
        raise ArgumentTypeError(str(error)) from error
