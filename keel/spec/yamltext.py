"""YAML text to plain values and back. Bounded: at most 64 KiB of UTF-8, one YAML 1.2 document, no
aliases, no tags, no depth, no key twice."""

import io
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.error import YAMLError
from ruamel.yaml.events import CollectionEndEvent, CollectionStartEvent
from ruamel.yaml.parser import Parser

from keel.errors import SpecError
from keel.spec import faults

MAX_SPEC_BYTES = 64 * 1024
MAX_DEPTH = 8
"""The spec itself has five levels."""


def load(raw: bytes) -> object:
    if len(raw) > MAX_SPEC_BYTES:
        raise SpecError("", f"{len(raw)} bytes are more than the {MAX_SPEC_BYTES} allowed")
    try:
        text = raw.decode("utf-8")
        yaml = YAML(typ="safe", pure=True)
        yaml.Parser = _PlainParser
        return yaml.load(text)
    except UnicodeDecodeError as error:
        raise SpecError("", faults.explain_encoding(raw, error)) from error
    except YAMLError as error:
        raise SpecError("", f"not YAML: {faults.explain_yaml(text, error)}") from error
    except ValueError as error:  # from ruamel, for a malformed date, number or escape
        raise SpecError("", f"not YAML: {ascii(str(error))[1:-1]}") from error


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
