"""Sets overlays.etcd in the operator's spec, keeping comments, order, white space and encoding."""

import codecs
from contextlib import suppress

from ruamel.yaml import YAML
from ruamel.yaml.nodes import MappingNode, Node

from keel.errors import SpecError
from keel.spec.model import Overlay
from keel.spec.parse import parse_spec
from keel.text_input import decode_text, encoding_of


def set_etcd_overlay(raw: bytes, state: Overlay) -> bytes:
    """Return the file with overlays.etcd set. A file that already has the value is unchanged."""
    if parse_spec(raw).overlays.etcd is state:
        return raw
    text = decode_text(raw)
    encoding = "utf-8-sig" if raw.startswith(codecs.BOM_UTF8) else encoding_of(raw)
    changed = _splice(text, YAML(pure=True).compose(text), state.value).encode(encoding)
    with suppress(SpecError):
        if parse_spec(changed).overlays.etcd is state:
            return changed
    raise SpecError(
        "overlays.etcd",
        f"keel cannot edit a file with this YAML layout. Set the value to {state.value} yourself",
    )


def _splice(text: str, root: Node | None, value: str) -> str:
    """Replace the value of overlays.etcd in the text, or add the setting if it is missing."""
    overlays_key, overlays = _pair(root, "overlays")
    etcd_key, etcd = _pair(overlays, "etcd")
    if etcd_key and etcd:
        return _replace_value(text, etcd_key, etcd, value)
    if overlays_key and overlays:  # `overlays: {}` or `overlays:`
        return _replace_value(text, overlays_key, overlays, f"{{etcd: {value}}}")
    if isinstance(root, MappingNode) and root.flow_style:
        at = root.start_mark.index + 1
        return f"{text[:at]}overlays: {{etcd: {value}}}{', ' if root.value else ''}{text[at:]}"
    newline = "\r\n" if "\r\n" in text else "\n"
    if text and not text.endswith("\n"):
        text += newline
    indent = " " * root.start_mark.column if isinstance(root, MappingNode) else ""
    return f"{text}{indent}overlays: {{etcd: {value}}}{newline}"


def _replace_value(text: str, key: Node, value: Node, new: str) -> str:
    start, end = value.start_mark.index, value.end_mark.index
    if start == end:  # the value is empty, and its mark may be after a comment
        start = end = text.index(":", key.end_mark.index) + 1
        new = f" {new}"
    return text[:start] + new + text[end:]


def _pair(node: Node | None, key: str) -> tuple[Node | None, Node | None]:
    if isinstance(node, MappingNode):
        for name, value in node.value:
            if name.value == key:
                return name, value
    return None, None
