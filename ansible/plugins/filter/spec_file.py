"""Combines a host's spec with the inventory's settings. Pure.

A comment in the file records each setting of the inventory, with a hash of its value. Any other
value counts as written by hand, also in a file of release 0.4.0, which has no such comments.

Invariants:
* A value that was written by hand stays, or is reported in `replaced` or in `conflicts`. Only MODE
  and OVERLAY take the inventory's value without a report.
* A recorded value goes when it leaves the inventory. The settings of LASTING are not recorded.
* (F1) Values are written as JSON, and kept values come from keel's own parser. Ansible has YAML 1.1
  and keel has YAML 1.2, which disagree on texts such as 0891234.
"""

import hashlib
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

Tree = Mapping[str, Any]
Setting = tuple[str, ...]

HEADER = (
    "# Ansible writes this file. Change keel_spec in the inventory instead.",
    "# The playbook recognizes its own settings by the comments at the end.",
)
RECORD = "# from the inventory: "
MODE = ("installation", "mode")
OVERLAY = ("overlays", "etcd")
LASTING = (
    MODE,
    OVERLAY,
    *(("network", "wireguard", key) for key in ("interface", "port", "endpoints")),
)
"""keel's commands write these settings too, and a default could cut a member off."""


def spec_file(
    inventory: Tree, *, text: str, written: Tree, shown: Tree, is_member: bool
) -> dict[str, Any]:
    """`text` is the host's file, `written` is Ansible's reading of it, and `shown` is keel's."""
    wanted, stated, current = (dict(_leaves(one)) for one in (inventory, written, shown))
    records = {line for line in text.splitlines() if line.startswith(RECORD)}
    by_hand = {
        setting: current[setting]
        for setting, value in stated.items()
        if setting in current and _record(setting, value) not in records
    }
    values = by_hand | {setting: current[setting] for setting in LASTING}
    if not is_member and MODE not in stated:
        values[MODE] = "cloud_advanced"
    values |= wanted
    settings = _tree(values)
    new_records = {_record(one, wanted[one]) for one in wanted if one not in LASTING}
    if (values, new_records) != (stated, records):  # An unchanged file keeps its comments.
        text = "\n".join((*HEADER, *_lines(settings), "", *sorted(new_records), ""))
    lost = {
        setting
        for setting in by_hand.keys() & wanted.keys() - {MODE, OVERLAY}
        if not any(_covers(wanted[setting], old[setting]) for old in (stated, current))
    }
    conflicts = {one for one in lost if isinstance(by_hand[one], list) and one not in LASTING}
    return {
        "text": text,
        "settings": settings,
        "kept": _names(by_hand.keys() - wanted.keys() - set(LASTING)),
        "replaced": _names(lost - conflicts),
        "conflicts": _names(conflicts),
    }


def _covers(new: Any, old: Any) -> bool:
    if isinstance(new, list) and isinstance(old, list):
        return all(entry in new for entry in old)
    return bool(new == old)


def _names(settings: set[Setting]) -> list[str]:
    return sorted(".".join(setting) for setting in settings)


def _record(setting: Setting, value: Any) -> str:
    digest = hashlib.sha256(_json(value).encode()).hexdigest()[:12]
    return f"{RECORD}{'.'.join(map(_key, setting))} {digest}"


def _leaves(tree: Tree, section: Setting = ()) -> Iterator[tuple[Setting, Any]]:
    for key, value in tree.items():
        if isinstance(value, Mapping):
            yield from _leaves(value, (*section, key))
        elif value is not None:
            yield (*section, key), value


def _tree(values: Mapping[Setting, Any]) -> dict[str, Any]:
    """A value in the place of a section replaces that section, so that keel reports the mistake."""
    tree: dict[str, Any] = {}
    for (*sections, key), value in values.items():
        branch = tree
        for section in sections:
            if not isinstance(branch.get(section), dict):
                branch[section] = {}
            branch = branch[section]
        branch[key] = value
    return tree


def _lines(tree: Tree) -> Iterator[str]:
    for key, value in sorted(tree.items()):
        if isinstance(value, Mapping):
            yield f"{_key(key)}:"
            yield from (f"  {line}" for line in _lines(value))
        elif isinstance(value, list) and value:
            yield f"{_key(key)}:"
            yield from (f"  - {_json(entry)}" for entry in value)
        else:
            yield f"{_key(key)}: {_json(value)}"


def _key(key: str) -> str:
    return key if key.isidentifier() else _json(key)


def _json(value: Any) -> str:
    """YAML does not join JSON's escaped surrogates, and has more line breaks than JSON (F1)."""
    text = json.dumps(value, ensure_ascii=False, sort_keys=True, default=str)
    return re.sub("[\x7f-\x9f\u2028\u2029]", lambda one: f"\\u{ord(one[0]):04x}", text)


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"spec_file": spec_file}
