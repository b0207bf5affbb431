"""YAML text to plain values and back. Bounded: at most 64 KiB of UTF-8 or UTF-16, one YAML 1.2
document, no aliases, no tags, no depth, no key twice. Errors name their line, and invisible
characters."""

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

from keel.errors import SpecError
from keel.text_input import decode_text, encoding_of

MAX_SPEC_BYTES = 64 * 1024
MAX_DEPTH = 8  # the spec itself has five levels
_QUOTED = re.compile(r"""'[^'\n]*'|"[^"\n]*"|(?:^|(?<=\s))#.*""", re.MULTILINE)
"""Quoted values and comments, in which any character is allowed."""
_BARE_ENDPOINT = re.compile(r"\[[0-9a-fA-F:.]*:[0-9a-fA-F:.]*\]:\d+")
"""YAML takes an unquoted IPv6 endpoint for a list followed by junk."""
_OTHER_VERSION = re.compile(r"(?:^|[\n\x85\u2028\u2029])%YAML +(?!1\.[12]\b)\d")
_CONTROLS = {"\t": "tab", "\v": "vertical tab", "\f": "form feed", "\0": "null"}
_ODD = frozenset({"Cc", "Cf", "Pi", "Pf", "Zl", "Zp", "Zs"})
"""Unicode's categories of controls, format characters, typographic quotes and spaces."""


def decode(raw: bytes) -> str:
    """The text with LF line endings, so that all messages count lines as YAML does."""
    return re.sub("\r\n?", "\n", decode_text(raw))


def load(raw: bytes) -> object:
    if len(raw) > MAX_SPEC_BYTES:
        raise SpecError("", f"{len(raw)} bytes are more than the {MAX_SPEC_BYTES} allowed")
    try:
        text = decode(raw)
        if _OTHER_VERSION.search(text):
            raise SpecError("", "this version of YAML is not supported: remove the %YAML line")
        yaml = YAML(typ="safe", pure=True)
        yaml.Parser = _PlainParser
        return yaml.load(text)
    except UnicodeDecodeError as error:
        raise SpecError("", explain_encoding(raw, error)) from error
    except YAMLError as error:
        raise SpecError("", f"not YAML: {explain_yaml(text, error)}") from error
    except (ValueError, OverflowError, IndexError) as error:  # for a bad date, number or escape
        raise SpecError("", f"not YAML: {ascii(str(error))[1:-1]}") from error
    except TypeError as error:  # ruamel's, for a key that Python cannot hash
        raise SpecError("", "a key is a list or a mapping: check the brackets") from error


class _PlainParser(Parser):
    """No aliases, tags and deep nesting; stops at the first, for ruamel slows with depth."""

    depth = 0

    def get_event(self) -> Any:
        event = super().get_event()
        self.depth += isinstance(event, CollectionStartEvent)
        self.depth -= isinstance(event, CollectionEndEvent)
        if self.depth > MAX_DEPTH:
            raise SpecError("", "nested too deeply")
        if getattr(event, "anchor", None):
            raise SpecError("", "anchors and aliases are not allowed")
        if getattr(event, "tag", None):
            raise SpecError("", "tags are not allowed")
        return event


def dump(value: object) -> str:
    yaml = YAML(typ="safe", pure=True)
    yaml.default_flow_style = False
    yaml.sort_base_mapping_type_on_output = False  # type: ignore[assignment]  # untyped knob
    out = io.StringIO()
    yaml.dump(value, out)
    return out.getvalue()


def explain_encoding(raw: bytes, error: UnicodeDecodeError) -> str:
    encoding = encoding_of(raw)
    line = raw[: error.start].decode(encoding, errors="replace").count("\n") + 1
    return f"line {line}: not {encoding.upper()}: save the file as UTF-8"


def explain_yaml(text: str, error: YAMLError) -> str:
    """The parser's message, unless the cause is an odd character or an unquoted endpoint."""
    if isinstance(error, ReaderError):
        line = text.count("\n", 0, error.position)
        return _describe_character(line + 1, chr(error.character))
    mark = error.problem_mark if isinstance(error, MarkedYAMLError) else None
    if not isinstance(error, MarkedYAMLError) or mark is None:
        return "cannot be read"
    if twice := re.match(r'found duplicate key ("[^"]*")', error.problem or ""):
        return f"line {mark.line + 1}: {twice[1]} is there twice: merge the two"  # no secret values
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
        for char in line:
            if char != " " and unicodedata.category(char) in _ODD:
                return _describe_character(number, char)
    return None


def _describe_character(line: int, char: str) -> str:
    name = _CONTROLS.get(char) or unicodedata.name(char, "control character").lower()
    plain = "put a plain space or quote there, or nothing"
    return f"line {line} holds U+{ord(char):04X} ({name}): {plain}"


def _strip_quoted(text: str) -> str:
    return _QUOTED.sub("", text)
