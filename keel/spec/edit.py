"""Edits values in the operator's spec, keeping comments, order, white space and encoding.

Invariants:
(D1) An edited spec is valid, and has exactly the old values apart from those that were set or
     removed. If an edit would break this rule, it is refused.
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import reduce
from operator import getitem
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.nodes import MappingNode, Node, SequenceNode

from keel.results.errors import SpecError
from keel.spec import yaml_text
from keel.spec.model import Overlay
from keel.spec.parse import parse_spec
from keel.text.text_input import decode_text

Value = int | str | list[str]
"""A string is a keyword, and is written without quotes. The entries of a list get quotes."""
Entry = dict[str, str]
"""An entry of a list, with its `type`. The other values may be secret."""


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
    remedy = f"Set the value to {_render((), value)} yourself"
    return _edit(raw, setting, value, _set_entries, remedy)


def add_entry(raw: bytes, setting: str, entry: Entry) -> bytes:
    """Return a valid spec with one more entry at the end of a list (D1)."""
    entries = [*(written_value(raw, setting) or ()), entry]
    return _edit(raw, setting, entries, _append_entries, "Add the entries yourself")


def add_values(raw: bytes, section: str, values: Mapping[str, object]) -> bytes:
    """Return a valid spec with further keys in a section at the top (D1). Each value is JSON."""
    text = decode_text(raw)
    entries = [
        f"{_render_key(key)}: {json.dumps(value, ensure_ascii=False)}"
        for key, value in values.items()
    ]
    key, node = _pair(YAML(pure=True).compose(text), section) or (None, None)
    if not (key and isinstance(node, MappingNode)):
        text = _splice(text, [section], f"{{{', '.join(entries)}}}", _set_entries)
    elif node.flow_style:
        at = node.start_mark.index + 1
        text = f"{text[:at]}{', '.join(entries)}{', ' if node.value else ''}{text[at:]}"
    else:
        for entry in reversed(entries):
            text = _add_line(text, key.end_mark.index, " " * node.start_mark.column + entry)
    old: Any = yaml_text.load(raw) or {}
    wanted = {**old, section: {**(old.get(section) or {}), **values}}
    return _checked(raw, text, wanted, section, "Add the values yourself")


def remove(raw: bytes, setting: str, position: int | None = None) -> bytes:
    """Return a valid spec without a setting, or without one entry of its list (D1).

    A list or a section that becomes empty is removed too.
    """
    path: list[str | int] = [*setting.split("."), *(() if position is None else (position,))]
    values: Any = yaml_text.load(raw)
    while len(path) > 1 and len(reduce(getitem, path[:-1], values)) == 1:
        path.pop()
    del reduce(getitem, path[:-1], values)[path[-1]]
    text = _cut(decode_text(raw), path)
    return _checked(raw, text, values or None, setting, "Remove the value yourself")


_ListEditor = Callable[[str, SequenceNode, Sequence[Any]], str]


def _edit(raw: bytes, setting: str, value: Any, edit_list: _ListEditor, remedy: str) -> bytes:
    keys = setting.split(".")
    text = _splice(decode_text(raw), keys, value, edit_list)
    return _checked(raw, text, _with_value(yaml_text.load(raw), keys, value), setting, remedy)


def _checked(raw: bytes, text: str, wanted: Any, setting: str, remedy: str) -> bytes:
    """Return the text in the encoding of `raw`, if it has the wanted values (D1)."""
    changed = text.encode(json.detect_encoding(raw))
    with suppress(SpecError):
        parse_spec(changed)
        if yaml_text.load(changed) == wanted:
            return changed
    raise SpecError(setting, f"keel cannot edit a file with this YAML layout. {remedy}")


def _with_value(section: Any, keys: Sequence[str], value: Value) -> Any:
    if not keys:
        return value
    section = section or {}
    return {**section, keys[0]: _with_value(section.get(keys[0]), keys[1:], value)}


def _splice(text: str, keys: Sequence[str], value: Any, edit_list: _ListEditor) -> str:
    """Replace the value in the text, or add the setting to the innermost section that exists."""
    parent_key: Node | None = None
    node: Node | None = YAML(pure=True).compose(text)
    while keys and (pair := _pair(node, keys[0])):
        parent_key, node = pair
        keys = keys[1:]
    if isinstance(node, SequenceNode) and node.value and isinstance(value, list):
        return edit_list(text, node, value)
    if parent_key and node and not isinstance(node, MappingNode):
        return _replace_value(text, parent_key, node, _render(keys, value))
    entry = f"{keys[0]}: {_render(keys[1:], value)}"
    if isinstance(node, MappingNode) and node.flow_style:
        at = node.start_mark.index + 1
        return f"{text[:at]}{entry}{', ' if node.value else ''}{text[at:]}"
    indent = " " * node.start_mark.column if isinstance(node, MappingNode) else ""
    after = parent_key.end_mark.index if parent_key else len(text.removesuffix("\n").rstrip("\r"))
    has_entries = isinstance(value, list) and any(isinstance(item, dict) for item in value)
    for line in reversed(_render_block(keys, value) if has_entries else [entry]):
        text = _add_line(text, after, f"{indent}{line}")
    return text


def _cut(text: str, path: Sequence[str | int]) -> str:
    """Cut a setting or an entry out of the text. Lines that have only a comment stay."""
    holder: Any = YAML(pure=True).compose(text)
    for step in path[:-1]:
        holder = _item(holder, step)[1]
    first, last = _item(holder, path[-1])
    start, end = first.start_mark.index, _end_of(last)
    if not holder.flow_style:
        if isinstance(holder, SequenceNode):
            start = text.rfind("-", 0, start)
        start = text.rfind("\n", 0, start) + 1
        end = text.find("\n", end - 1) + 1 or len(text)  # A block scalar ends in a newline.
        lines = text[start:end].splitlines(keepends=True)
        comments = "".join(line for line in lines if line.lstrip().startswith("#"))
        return text[:start] + comments + text[end:]
    if comma := re.match(r"\s*, *", text[end:]):
        return text[:start] + text[end + comma.end() :]
    return text[:start].removesuffix(", ") + text[end:]


def _item(holder: Any, step: str | int) -> tuple[Node, Node]:
    """Return the first and the last node of a setting, or of an entry."""
    if isinstance(step, int):
        return holder.value[step], holder.value[step]
    return _pair(holder, step) or (holder, holder)  # An edit of a missing key is refused (D1).


def _render(keys: Sequence[str], value: Any) -> str:
    """Return the value on one line, inside a mapping for each key."""
    if keys:
        return f"{{{keys[0]}: {_render(keys[1:], value)}}}"
    return f"[{', '.join(map(_render_entry, value))}]" if isinstance(value, list) else str(value)


def _render_key(key: str) -> str:
    """A service may have a name such as 404, which YAML would read as a number."""
    return key if yaml_text.load(key.encode()) == key else json.dumps(key)


def _render_block(keys: Sequence[str], entries: Sequence[Entry]) -> list[str]:
    """Return a line for each key and for each entry, as the manual writes such a list."""
    if not keys:
        return [f"- {_render_entry(entry)}" for entry in entries]
    return [f"{keys[0]}:", *(f"  {line}" for line in _render_block(keys[1:], entries))]


def _render_entry(entry: str | Entry) -> str:
    if isinstance(entry, str):
        return json.dumps(entry, ensure_ascii=False)  # YAML has no pairs of surrogates.
    pairs = (f"{key}: {_render_entry(text)}" for key, text in entry.items() if key != "type")
    return f"{{type: {entry['type']}, {', '.join(pairs)}}}"


def _append_entries(text: str, old: SequenceNode, new: Sequence[Any]) -> str:
    """Append the entries that `new` has beyond the length of `old`."""
    added = [_render_entry(entry) for entry in new[len(old.value) :]]
    end = _end_of(old.value[-1])
    if old.flow_style:
        return text[:end] + "".join(f", {entry}" for entry in added) + text[end:]
    line_start = old.start_mark.index - old.start_mark.column
    dash = text[line_start : text.index("-", line_start) + 1]
    for entry in reversed(added):
        text = _add_line(text, end - 1, f"{dash} {entry}")  # A block scalar ends in a newline.
    return text


def _end_of(node: Node) -> int:
    """Return where a value's own text ends. The mark of a block is after the following comments."""
    if isinstance(node, MappingNode) and not node.flow_style:
        return _end_of(node.value[-1][1])
    if isinstance(node, SequenceNode) and not node.flow_style:
        return _end_of(node.value[-1])
    return int(node.end_mark.index)


def _set_entries(text: str, old: SequenceNode, new: Sequence[str]) -> str:
    """Change and append single entries, so that the comments between the entries stay."""
    text = _append_entries(text, old, new)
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
