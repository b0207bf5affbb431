"""Sets values in the operator's spec, keeping comments, order, white space and encoding.

Invariants:
(D1) An edited spec is valid, and has exactly the old values apart from those that were set. If an
     edit would break this rule, it is refused.
"""

import codecs
import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.nodes import MappingNode, Node, SequenceNode

from keel.errors import SpecError
from keel.spec import yaml_text
from keel.spec.model import Overlay
from keel.spec.parse import parse_spec
from keel.text_input import decode_text, encoding_of

Value = int | str | list[str]
"""A string is a keyword, and is written without quotes. The entries of a list get quotes."""


def set_etcd_overlay(raw: bytes, state: Overlay) -> bytes:
    """Return the file with overlays.etcd set. A file that already has the value is unchanged."""
    if parse_spec(raw).overlays.etcd is state:
        return raw
    return set_value(raw, "overlays.etcd", state.value)


def written_value(raw: bytes, setting: str) -> Any:
    """Return the plain value that a valid spec has for a dotted path, or None."""
    value: Any = yaml_text.load(raw)
    for key in setting.split("."):
        value = (value or {}).get(key)
    return value


def set_value(raw: bytes, setting: str, value: Value) -> bytes:
    """Return a valid spec with the value at a dotted path (D1). A list must not get shorter."""
    keys = setting.split(".")
    text = decode_text(raw)
    encoding = "utf-8-sig" if raw.startswith(codecs.BOM_UTF8) else encoding_of(raw)
    changed = _splice(text, YAML(pure=True).compose(text), keys, value).encode(encoding)
    with suppress(SpecError):
        parse_spec(changed)
        if yaml_text.load(changed) == _with_value(yaml_text.load(raw), keys, value):
            return changed
    raise SpecError(
        setting,
        "keel cannot edit a file with this YAML layout. Set the value to"
        f" {_render((), value)} yourself",
    )


def _with_value(section: Any, keys: Sequence[str], value: Value) -> Any:
    if not keys:
        return value
    section = section or {}
    return {**section, keys[0]: _with_value(section.get(keys[0]), keys[1:], value)}


def _splice(text: str, root: Node | None, keys: Sequence[str], value: Value) -> str:
    """Replace the value in the text, or add the setting to the innermost section that exists."""
    parent_key: Node | None = None
    node = root
    while keys and (pair := _pair(node, keys[0])):
        parent_key, node = pair
        keys = keys[1:]
    if isinstance(node, SequenceNode) and node.value and isinstance(value, list):
        return _edit_list(text, node, value)
    if parent_key and node and not isinstance(node, MappingNode):
        return _replace_value(text, parent_key, node, _render(keys, value))
    entry = f"{keys[0]}: {_render(keys[1:], value)}"
    if isinstance(node, MappingNode) and node.flow_style:
        at = node.start_mark.index + 1
        return f"{text[:at]}{entry}{', ' if node.value else ''}{text[at:]}"
    indent = " " * node.start_mark.column if isinstance(node, MappingNode) else ""
    after = parent_key.end_mark.index if parent_key else len(text.removesuffix("\n").rstrip("\r"))
    return _add_line(text, after, f"{indent}{entry}")


def _render(keys: Sequence[str], value: Value) -> str:
    """Return the value on one line, inside a mapping for each key."""
    if keys:
        return f"{{{keys[0]}: {_render(keys[1:], value)}}}"
    return json.dumps(value) if isinstance(value, list) else str(value)


def _edit_list(text: str, old: SequenceNode, new: Sequence[str]) -> str:
    """Change and append single entries, so that the comments between the entries stay."""
    added = [json.dumps(entry) for entry in new[len(old.value) :]]
    end = old.value[-1].end_mark.index
    if old.flow_style:
        text = text[:end] + "".join(f", {entry}" for entry in added) + text[end:]
    else:
        line_start = old.start_mark.index - old.start_mark.column
        dash = text[line_start : text.index("-", line_start) + 1]
        for entry in reversed(added):
            text = _add_line(text, end, f"{dash} {entry}")
    for node, entry in reversed(list(zip(old.value, new, strict=False))):
        if node.value != entry:
            text = text[: node.start_mark.index] + json.dumps(entry) + text[node.end_mark.index :]
    return text


def _add_line(text: str, position: int, line: str) -> str:
    """Insert a line below the line that contains the position."""
    newline = "\r\n" if "\r\n" in text else "\n"
    if text and "\n" not in text[position:]:
        text += newline
    at = text.find("\n", position) + 1
    return f"{text[:at]}{line}{newline}{text[at:]}"


def _replace_value(text: str, key: Node, value: Node, new: str) -> str:
    start, end = value.start_mark.index, value.end_mark.index
    if start == end:  # the value is empty, and its mark may be after a comment
        start = end = text.index(":", key.end_mark.index) + 1
        new = f" {new}"
    return text[:start] + new + text[end:]


def _pair(node: Node | None, key: str) -> tuple[Node, Node] | None:
    if isinstance(node, MappingNode):
        for name, value in node.value:
            if name.value == key:
                return name, value
    return None
