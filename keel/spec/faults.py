"""Explains a spec's errors: their line, and invisible characters from an editor or a web page."""

import codecs
import re
import unicodedata
from collections.abc import Iterator

from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.nodes import MappingNode, Node, SequenceNode
from ruamel.yaml.reader import ReaderError

_QUOTED = re.compile(r"""'[^'\n]*'|"[^"\n]*"|(?:^|(?<=\s))#.*""", re.MULTILINE)
"""Quoted values and comments, in which any character is allowed."""
_BARE_ENDPOINT = re.compile(r"\[[0-9a-fA-F:.]*:[0-9a-fA-F:.]*\]:\d+")
"""YAML takes an unquoted IPv6 endpoint for a list followed by junk."""
_CONTROLS = {"\t": "tab", "\v": "vertical tab", "\f": "form feed", "\0": "null"}
_ODD = frozenset({"Cc", "Cf", "Pi", "Pf", "Zl", "Zp", "Zs"})
"""Unicode's categories of controls, format characters, typographic quotes and spaces."""


def explain_encoding(raw: bytes, error: UnicodeDecodeError) -> str:
    if raw.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "UTF-16, as editors on Windows save it, and not UTF-8: save it as UTF-8"
    line = raw.count(b"\n", 0, error.start) + 1
    return f"line {line}: not UTF-8: save the file as UTF-8"


def explain_yaml(text: str, error: YAMLError) -> str:
    """The parser's message, unless the cause is an odd character or an unquoted endpoint."""
    if isinstance(error, ReaderError):
        line = text.count("\n", 0, error.position)
        return _describe_character(line + 1, chr(error.character))
    mark = error.problem_mark if isinstance(error, MarkedYAMLError) else None
    if not isinstance(error, MarkedYAMLError) or mark is None:
        return "cannot be read"
    bare = _BARE_ENDPOINT.search(_strip_quoted(text).split("\n")[mark.line])
    if bare:
        return f'line {mark.line + 1}: an IPv6 endpoint belongs in quotes: "{bare[0]}"'
    # the parser may fail some lines after the character
    return _find_odd_character(text, 0, mark.line) or f"line {mark.line + 1}: {error.problem}"


def add_line(text: str, where: str, problem: str) -> str:
    """Add to `problem` the line of the value at the dotted path `where`."""
    root = YAML(pure=True).compose(text)
    spans = dict(_spans(root, "", 0)) if root else {}
    while where and where not in spans:  # what is missing has its section's line
        where = re.sub(r"(^|\.)[^.]*$", "", where)
    first, last = spans.get(where, (0, 0))
    odd = _find_odd_character(text, first, last)
    return f"{problem}; {odd}" if odd else f"{problem} (line {first + 1})"


def _spans(node: Node, path: str, first: int) -> Iterator[tuple[str, tuple[int, int]]]:
    """Each value's path, with the lines from its key to its end."""
    yield path, (first, node.end_mark.line)
    if isinstance(node, MappingNode):
        for key, value in node.value:
            name = f"{path}.{key.value}" if path else str(key.value)
            yield from _spans(value, name, key.start_mark.line)
    elif isinstance(node, SequenceNode):
        for number, value in enumerate(node.value):
            yield from _spans(value, f"{path}[{number}]", value.start_mark.line)


def _find_odd_character(text: str, first: int, last: int) -> str | None:
    for number, line in enumerate(_strip_quoted(text).split("\n")[first : last + 1], first + 1):
        for char in line.rstrip("\r"):
            if char != " " and unicodedata.category(char) in _ODD:
                return _describe_character(number, char)
    return None


def _describe_character(line: int, char: str) -> str:
    name = _CONTROLS.get(char) or unicodedata.name(char, "control character").lower()
    plain = "put a plain space or quote there, or nothing"
    return f"line {line} holds U+{ord(char):04X} ({name}): {plain}"


def _strip_quoted(text: str) -> str:
    return _QUOTED.sub("", text.removeprefix("\ufeff"))
