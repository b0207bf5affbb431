"""Generates the man pages and the shell completions.

argparse-manpage 4.5 is not used, because it leaves out the commands' synopses and examples.

Usage: python3 -m keel.cli.manual DIRECTORY
"""

import re
import sys
from argparse import ArgumentParser
from collections.abc import Iterable, Iterator
from pathlib import Path

import keel
from keel.cli import command_tree, completion, docs, help_text, parser
from keel.cli.command_types import Command, Group

PAGES = ("keel", "keel mesh", "keel mesh etcd")
"""The groups that have a man page. A command is on the page of its innermost group in this list."""

ENVIRONMENT = (
    ("COLUMNS", "The width of the output of --help. The default is the width of the terminal."),
    ("NO_COLOR", "If set and not empty, keel uses no color. --color overrides this variable."),
    ("TERM", "If set to `dumb`, keel uses no color. --color overrides this variable."),
)
SPECIAL_CASES = "A mesh with a recovery key normally needs none of the following commands."
SPEC_DESCRIPTION = (
    "The spec is the configuration of one node. It is a YAML file of at most 64 KiB. Every setting "
    "is optional. An unknown setting is an error."
    "\n\n"
    "A dot in the name of a setting stands for one level of nesting, as in the example below."
    "\n\n"
    "After editing the file, run `keel spec check` and then `keel spec apply`."
    "\n\n"
    "keel writes into the file in four cases, and keeps its comments and layout. keel sets "
    "`overlays.etcd`, a join without etcd sets `installation.mode`, `keel mesh adopt` sets the "
    "port and the endpoints, and `keel spec copy` takes the settings of another member."
)
SPEC_EXAMPLE = """\
installation: {mode: cloud_advanced}
node: {name: berlin}
network:
  wireguard:
    port: 51820
    endpoints: ["203.0.113.7:51820"]
overlays: {etcd: disabled}"""
_START_OF_OPTION_OR_PATH = re.compile(r"(?<!\S)(?=[\[(]?(?:\\-\\-|/))")  # in escaped text


def everything() -> dict[str, str]:
    """Return the content of each generated file, by file name."""
    pages = {
        f"{path.replace(' ', '-')}.8": _group_page(path, node)
        for path, node in command_tree.TREE.paths().items()
        if path in PAGES and isinstance(node, Group)
    }
    return {**pages, "keel.spec.5": _spec_page(), **completion.scripts(command_tree.TREE)}


def _group_page(page: str, group: Group) -> str:
    synopsis: list[str] = []
    chapters: list[str] = []
    special_chapters: list[str] = []
    examples: list[str] = []
    special = help_text.special_paths(command_tree.TREE)
    description = _paragraphs(group.description)
    for path, node in command_tree.TREE.paths().items():
        pages_above = [other for other in PAGES if path.startswith(f"{other} ")]
        if pages_above[-1:] != [page]:
            continue
        heading = f'.SS "{_escape(path)}"'
        if path in PAGES:
            description += [heading, _text(f"{_sentence(node.summary)} See {_link(path)}.")]
            continue
        if isinstance(node, Group):
            section = special_chapters if path in special else description
            section += [heading, *_paragraphs(node.description)]
            continue
        command = node.load()
        options = own_parser(path, command)
        synopsis += [f".B {_escape(path)}", _text(usage(options)), ".br"]
        section = special_chapters if path in special else chapters
        section += [heading, *_paragraphs(command.description), *_terms(arguments(options))]
        if path not in special:
            examples.append(command.example)
    others = [_link(other) for other in PAGES if other != page]
    sections = {
        "SYNOPSIS": synopsis,
        "DESCRIPTION": description,
        "COMMANDS": chapters,
        **(
            {"SPECIAL CASES": [_text(SPECIAL_CASES), *special_chapters]} if special_chapters else {}
        ),
        "OPTIONS": _terms(arguments(parser.build(command_tree.TREE.name, command_tree.TREE))),
        "EXIT STATUS": _terms(_as_sentences(_manual_table("reference.md", "Exit statuses"))),
        "FILES": _terms(_as_sentences(_manual_table("reference.md", "Files"))),
        "ENVIRONMENT": _terms(ENVIRONMENT),
        "EXAMPLES": [".nf", *map(_escape, examples), ".fi"],
        "SEE ALSO": [", ".join([*others, "keel.spec(5)", "wg(8)", "etcdctl(1)"])],
    }
    return _page(page.replace(" ", "-"), 8, _escape(group.summary), sections)


def _spec_page() -> str:
    settings = _manual_table("spec.md", "The spec")
    sections = {
        "SYNOPSIS": ["/etc/keel/spec.yaml"],
        "DESCRIPTION": _paragraphs(SPEC_DESCRIPTION),
        "SETTINGS": _terms(
            (key, f"{_sentence(text)} Default: {default}.") for key, default, text in settings
        ),
        "EXAMPLES": [".nf", _escape(SPEC_EXAMPLE), ".fi"],
        "SEE ALSO": ["keel(8)"],
    }
    return _page("keel.spec", 5, "configuration file of a keel node", sections)


def _page(name: str, number: int, summary: str, sections: dict[str, list[str]]) -> str:
    lines = [f'.TH {name.upper()} {number} "" "keel {keel.VERSION}" "keel"']
    for title, body in {"NAME": [f"{name} \\- {summary}"], **sections}.items():
        lines += [f'.SH "{title}"', *body]
    return "\n".join(lines) + "\n"


def _manual_table(page: str, heading: str) -> Iterator[tuple[str, ...]]:
    """Yield the rows of the first table below this heading of a page, without links."""
    chapter = (docs.directory() / page).read_text().partition(f"# {heading}\n")[2]
    table = chapter[chapter.index("\n|") :].partition("\n\n")[0]
    for row in re.sub(r"\[([^]]+)\]\([^)]+\)", r"\1", table).split("\n")[3:]:
        yield tuple(row.strip("| ").split(" | "))


def own_parser(path: str, command: Command) -> ArgumentParser:
    """Return a parser for the command, without --help, --verbose and --color."""
    options = ArgumentParser(prog=path, add_help=False)
    parser.add_arguments(options, command)
    return options


def usage(options: ArgumentParser) -> str:
    """Return what follows the command's name in its synopsis, on one line."""
    return " ".join(options.format_usage().removeprefix(f"usage: {options.prog}").split())


def arguments(options: ArgumentParser) -> Iterator[tuple[str, str]]:
    """Yield each argument as it is typed, with its help."""
    for action in options._actions:
        if action.help is not None:
            value = action.metavar or "|".join(action.choices or ())
            yield f"{', '.join(action.option_strings)} {value}".strip(), action.help


def _terms(terms: Iterable[tuple[str, ...]]) -> list[str]:
    return [f".TP\n.B {_escape(term.strip('`'))}\n{_text(text)}" for term, text in terms]


def _paragraphs(text: str) -> list[str]:
    return ["\n.PP\n".join(map(_text, help_text.paragraphs(text)))]


def _as_sentences(terms: Iterable[tuple[str, ...]]) -> list[tuple[str, str]]:
    return [(term, _sentence(phrase)) for term, phrase in terms]


def _sentence(phrase: str) -> str:
    """Give the phrase a capital letter and a period. The name keel stays in lower case."""
    first = phrase[0] if phrase.startswith("keel") else phrase[0].upper()
    return f"{first}{phrase[1:].removesuffix('.')}."


def _link(page: str) -> str:
    return f"{page.replace(' ', '-')}(8)"


def _text(text: str) -> str:
    """Escape running text. Parts in backticks become bold. Those parts, options and paths are
    never hyphenated."""

    def bold(quoted: re.Match[str]) -> str:
        words = " ".join(f"\\%{word}" for word in quoted[1].split())
        return f"\\fB{words}\\fR"

    marked = help_text.QUOTED_COMMAND.sub(bold, _escape(text))
    return _START_OF_OPTION_OR_PATH.sub(r"\\%", marked)


def _escape(text: str) -> str:
    escaped = text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq")
    return f"\\&{escaped}" if escaped.startswith(".") else escaped


if __name__ == "__main__":
    target = Path(sys.argv[1])
    target.mkdir(parents=True, exist_ok=True)
    for name, text in everything().items():
        (target / name).write_text(text)
