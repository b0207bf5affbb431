"""`python3 -m keel.cli.manual DIRECTORY` writes the man pages and completions for the package."""

import re
import sys
from argparse import ArgumentParser
from collections.abc import Iterable, Iterator
from pathlib import Path

import keel
from keel.cli import command_tree, completion, parser
from keel.cli.command_types import Group

REFERENCE = Path(keel.__file__).parent.parent / "docs/reference.md"
PAGES = ("keel", "keel mesh", "keel mesh etcd")
"""The groups that have a page. A command is on the page of the innermost one above it."""

ENVIRONMENT = (
    ("NO_COLOR", "Not empty: no colour, unless --color says otherwise."),
    ("TERM", "dumb: no colour, unless --color says otherwise."),
)
SPEC_EXAMPLE = """\
installation: {mode: cloud_advanced}
node: {name: web-1}
network:
  wireguard:
    port: 51820
    endpoints: ["203.0.113.7:51820"]
overlays: {etcd: disabled}"""


def everything() -> dict[str, str]:
    """The content of each file, by its name."""
    pages = {
        f"{path.replace(' ', '-')}.8": _group_page(path, node)
        for path, node in command_tree.TREE.paths().items()
        if path in PAGES and isinstance(node, Group)
    }
    return {**pages, "keel.spec.5": _spec_page(), **completion.SCRIPTS}


def _group_page(page: str, group: Group) -> str:
    synopsis, chapters, examples = [], [], []
    for path, node in command_tree.TREE.paths().items():
        above = [other for other in PAGES if path.startswith(f"{other} ")]
        if isinstance(node, Group) or above[-1] != page:
            continue
        command, options = node.load(), ArgumentParser(prog=path, add_help=False)
        parser.add_arguments(options, command)
        usage = " ".join(options.format_usage().removeprefix("usage: ").split())
        synopsis += [f".B {_escape(usage)}", ".br"]
        chapters += [f'.SS "{_escape(path)}"', _escape(command.description)]
        chapters += _terms(_options(options))
        examples.append(command.example)
    others = [other.replace(" ", "-") + "(8)" for other in PAGES if other != page]
    sections = {
        "SYNOPSIS": synopsis,
        "DESCRIPTION": [_escape(group.description)],
        "COMMANDS": chapters,
        "OPTIONS": _terms(_options(parser.build(command_tree.TREE.name, command_tree.TREE))),
        "EXIT STATUS": _terms(_reference_table("Exit statuses")),
        "FILES": _terms(_reference_table("Files")),
        "ENVIRONMENT": _terms(ENVIRONMENT),
        "EXAMPLES": [".nf", *map(_escape, examples), ".fi"],
        "SEE ALSO": [", ".join([*others, "keel.spec(5)", "wg(8)", "etcdctl(1)"])],
    }
    return _page(page.replace(" ", "-"), 8, _escape(group.summary), sections)


def _spec_page() -> str:
    settings = _reference_table("The spec")
    sections = {
        "SYNOPSIS": ["/etc/keel/spec.yaml"],
        "DESCRIPTION": [
            "A YAML file of at most 64 KiB. Unknown keys are refused, and every key may be "
            "left out.",
            ".PP",
            "keel changes overlays.etcd by itself and leaves everything else as it is.",
        ],
        "SETTINGS": _terms((key, f"{text}. Default: {value}.") for key, value, text in settings),
        "EXAMPLES": [".nf", _escape(SPEC_EXAMPLE), ".fi"],
        "SEE ALSO": ["keel(8)"],
    }
    return _page("keel.spec", 5, "what the operator wants of a node of keel's mesh", sections)


def _page(name: str, number: int, summary: str, sections: dict[str, list[str]]) -> str:
    lines = [f'.TH {name.upper()} {number} "" "keel {keel.VERSION}" "keel"']
    for title, body in {"NAME": [f"{name} \\- {summary}"], **sections}.items():
        lines += [f'.SH "{title}"', *body]
    return "\n".join(lines) + "\n"


def _reference_table(heading: str) -> Iterator[tuple[str, ...]]:
    """The rows of the first table below this heading of the reference, as plain text."""
    chapter = REFERENCE.read_text().partition(f"\n## {heading}\n")[2]
    table = chapter[chapter.index("\n|") :].partition("\n\n")[0].replace("`", "")
    for row in re.sub(r"\[([^]]+)\]\([^)]+\)", r"\1", table).split("\n")[3:]:
        yield tuple(row.strip("| ").split(" | "))


def _options(options: ArgumentParser) -> Iterator[tuple[str, str]]:
    for action in options._actions:
        if action.help is not None:
            value = action.metavar or "|".join(action.choices or ())
            yield f"{', '.join(action.option_strings)} {value}".strip(), action.help


def _terms(terms: Iterable[tuple[str, ...]]) -> list[str]:
    return [f".TP\n.B {_escape(term)}\n{_escape(text)}" for term, text in terms]


def _escape(text: str) -> str:
    escaped = text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq")
    return f"\\&{escaped}" if escaped.startswith(".") else escaped


if __name__ == "__main__":
    target = Path(sys.argv[1])
    target.mkdir(parents=True, exist_ok=True)
    for name, text in everything().items():
        (target / name).write_text(text)
