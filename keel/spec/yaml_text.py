"""Converts YAML text to plain values and back.

The input is one YAML 1.2 document of at most 64 KiB, in UTF-8 or UTF-16. Aliases, tags, deep
nesting and duplicate keys are rejected. Syntax errors name the line, and any invisible character
that may be the cause.
"""

import io
import re
import unicodedata
from collections.abc import Iterator
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.events import CollectionEndEvent, CollectionStartEvent
from ruamel.yaml.nodes import MappingNode, Node, SequenceNode
from ruamel.yaml.parser import Parser
from ruamel.yaml.reader import ReaderError

from keel.results.errors import SpecError
from keel.text.text_input import decode_text

MAX_SPEC_BYTES = 64 * 1024
MAX_DEPTH = 8  # the spec itself has five levels
_QUOTED = re.compile(r"""'[^'\n]*'|"[^"\n]*"|(?:^|(?<=\s))#.*""", re.MULTILINE)
"""Quoted values and comments, in which any character is allowed."""
_BARE_ENDPOINT = re.compile(r"\[[0-9a-fA-F:.]*:[0-9a-fA-F:.]*\]:\d+")
"""YAML reads an unquoted IPv6 endpoint as a list that is followed by invalid text."""
_OTHER_VERSION = re.compile(r"(?:^|[\n\x85\u2028\u2029])%YAML +(?!1\.[12]\b)\d")
_CONTROLS = {"\t": "tab", "\v": "vertical tab", "\f": "form feed", "\0": "null"}
_ODD = frozenset({"Cc", "Cf", "Pi", "Pf", "Zl", "Zp", "Zs"})
"""Unicode's categories of controls, format characters, typographic quotes and spaces."""


def decode(raw: bytes) -> str:
    """Return the text with LF line endings, so that all messages count lines as YAML does."""
    return re.sub("\r\n?", "\n", decode_text(raw))


def load(raw: bytes) -> object:
    if len(raw) > MAX_SPEC_BYTES:
        raise SpecError("", f"the size of {len(raw)} bytes exceeds the limit of {MAX_SPEC_BYTES}")
    try:
        text = decode(raw)
        if _OTHER_VERSION.search(text):
            raise SpecError("", "this version of YAML is not supported. Remove the %YAML line")
        yaml = YAML(typ="safe", pure=True)
        yaml.Parser = _PlainParser
        return yaml.load(text)
    except UnicodeDecodeError as error:
        raise SpecError("", explain_encoding(error)) from error
    except YAMLError as error:
        raise SpecError("", f"invalid YAML: {explain_yaml(text, error)}") from error
    except (ValueError, OverflowError, IndexError) as error:  # for a bad date, number or escape
        raise SpecError("", f"invalid YAML: {ascii(str(error))[1:-1]}") from error
    except TypeError as error:  # ruamel raises this for a key that Python cannot hash
        raise SpecError("", "a key is a list or a mapping. Check the brackets") from error


class _PlainParser(Parser):
    """Rejects aliases, tags and deep nesting while parsing, because deep nesting slows ruamel."""

    depth = 0

    def get_event(self) -> Any:
        event = super().get_event()
        self.depth += isinstance(event, CollectionStartEvent)
        self.depth -= isinstance(event, CollectionEndEvent)
        if self.depth > MAX_DEPTH:
            raise SpecError("", "the YAML is nested too deeply")
        if getattr(event, "anchor", None):
            raise SpecError("", "YAML anchors and aliases are not allowed")
        if getattr(event, "tag", None):
            raise SpecError("", "YAML tags are not allowed")
        return event


def dump(value: object) -> str:
    yaml = YAML(typ="safe", pure=True)
    yaml.default_flow_style = False
    yaml.sort_base_mapping_type_on_output = False  # type: ignore[assignment]  # not in the stubs
    out = io.StringIO()
    yaml.dump(value, out)
    return out.getvalue()


def explain_encoding(error: UnicodeDecodeError) -> str:
    line = error.object[: error.start].decode(error.encoding).count("\n") + 1
    return f"line {line} is not valid {error.encoding.upper()}. Save the file as UTF-8"


def explain_yaml(text: str, error: YAMLError) -> str:
    """Explain a syntax error. Common causes get a clearer message than the parser's."""
    if isinstance(error, ReaderError):
        line = text.count("\n", 0, error.position)
        return _describe_character(line + 1, chr(error.character))
    mark = error.problem_mark if isinstance(error, MarkedYAMLError) else None
    if not isinstance(error, MarkedYAMLError) or mark is None:
        return "the file cannot be parsed"
    if twice := re.match(r'found duplicate key ("[^"]*")', error.problem or ""):
        # The parser's own message quotes both values, which may be secret.
        key = hide_urls(twice[1])
        return f"line {mark.line + 1}: the key {key} appears twice. Merge the two entries"
    bare = _BARE_ENDPOINT.search(_strip_quoted(text).split("\n")[mark.line])
    if bare:
        return f'line {mark.line + 1}: put the IPv6 endpoint in quotes, as in "{bare[0]}"'
    # The parser may fail several lines after the character that caused the error.
    return _find_odd_character(text, 0, mark.line) or f"line {mark.line + 1}: {error.problem}"


def hide_urls(quoted: str) -> str:
    """Leave only the scheme of each URL. A secret URL may have been pasted in the wrong place."""
    return re.sub(r'://[^\s"]+', "://...", quoted)


def add_line(text: str, where: str, problem: str) -> str:
    """Add to `problem` the line of the value at the dotted path `where`."""
    root = YAML(pure=True).compose(text)
    spans = dict(_spans(root, "", 0)) if root else {}
    while where and where not in spans:  # a missing key gets the line of its section
        where = re.sub(r"(^|\.)[^.]*$", "", where)
    first, last = spans.get(where, (0, 0))
    odd = _find_odd_character(text, first, last)
    return f"{problem}. Note that {odd}" if odd else f"{problem} (line {first + 1})"


def _spans(node: Node, path: str, first: int) -> Iterator[tuple[str, tuple[int, int]]]:
    """Yield each value's path, with the line of its key and its last line."""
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
        for char in line:
            if char != " " and unicodedata.category(char) in _ODD:
                return _describe_character(number, char)
    return None


def _describe_character(line: int, char: str) -> str:
    name = _CONTROLS.get(char) or unicodedata.name(char, "control character").lower()
    remedy = "Remove the character, or replace it with a plain space or quote"
    return f"line {line} contains U+{ord(char):04X} ({name}). {remedy}"


def _strip_quoted(text: str) -> str:
    return _QUOTED.sub("", text)
