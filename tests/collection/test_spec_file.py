"""The filter that combines a host's spec with the inventory. keel's parser reads each result."""

import runpy
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from keel.results.errors import SpecError
from keel.spec import edit
from keel.spec.model import Overlay
from keel.spec.parse import as_document, parse_spec

FILTER = Path(__file__).parents[2] / "ansible/plugins/filter/spec_file.py"
spec_file = runpy.run_path(str(FILTER))["spec_file"]

NAS, USB = ({"type": "directory", "path": path} for path in ("/nas", "/usb"))
INVENTORY = {"backup": {"copies": [NAS]}, "etcd": {"quota_mb": 512}}
OF_0_4 = """\
# Ansible writes this file. Change keel_spec in the inventory instead.
backup:
  copies:
  - path: /nas
    type: directory
etcd:
  quota_mb: 512
"""


def read(text):
    return as_document(parse_spec(text.encode()))


def combined(inventory, text="", *, is_member=True):
    written = YAML(typ="safe", pure=True).load(f"%YAML 1.1\n---\n{text}") or {}
    return spec_file(inventory, text=text, written=written, shown=read(text), is_member=is_member)


def reported(result):
    return {key: result[key] for key in ("kept", "replaced", "conflicts") if result[key]}


@pytest.mark.parametrize("word", ["0891234", "1e3", "0o7", "no", "a: 'b\" #", "{{ x }}", "é😀"])
def test_a_text_stays_that_text(word):
    channels = [{"type": "command", "argv": ["/bin/sms", word]}]
    text = combined({"monitor": {"channels": channels}})["text"]
    assert read(text)["monitor"]["channels"] == channels
    assert read(combined({}, text)["text"])["monitor"]["channels"] == []


@pytest.mark.parametrize("first", ["", OF_0_4])
@pytest.mark.parametrize("later", [{}, {"backup": {"copies": [USB]}, "etcd": {"quota_mb": 64}}])
def test_the_inventory_changes_and_removes_its_own_settings(first, later):
    result = combined(later, combined(INVENTORY, first)["text"])
    assert result["text"] == combined(later)["text"]
    assert reported(result) == {}


@pytest.mark.parametrize(
    ("section", "key", "value"),
    [
        ("node", "site", "no"),
        ("monitor", "channels", "[{type: mail, to: ops@example.org}]"),
        ("network", "tcp_bound", "off"),
        ("network", "ipv4_range", "10.77.0.0/16"),
        ("network", "bridges", "[docker0]"),
    ],
)
def test_a_setting_that_was_written_by_hand_stays_in_every_run(section, key, value):
    text = f"{OF_0_4}{section}: {{{key}: {value}}}\n"
    before = read(text)[section][key]
    for inventory in (INVENTORY, INVENTORY, {}):
        result = combined(inventory, text)
        text = result["text"]
        assert read(text)[section][key] == before
        assert reported(result) == {"kept": [f"{section}.{key}"]}


def test_an_edited_value_no_longer_belongs_to_the_inventory():
    text = combined(INVENTORY)["text"].replace(": 512", ": 640").replace("/nas", "/usb")
    assert reported(combined({}, text)) == {"kept": ["backup.copies", "etcd.quota_mb"]}
    expected = {"replaced": ["etcd.quota_mb"], "conflicts": ["backup.copies"]}
    assert reported(combined(INVENTORY, text)) == expected
    copied = {"backup": {"copies": [NAS, USB]}, "etcd": {"quota_mb": 640}}
    assert reported(combined(copied, text)) == {}


def test_a_comment_and_an_edit_of_keel_cause_no_change():
    raw = edit.set_etcd_overlay(combined(INVENTORY)["text"].encode(), Overlay.ENABLED)
    text = f"{raw.decode()}# a note\n"
    assert combined(INVENTORY, text)["text"] == text


def test_the_port_outlasts_the_inventory():
    text = combined({"network": {"wireguard": {"port": 4500}}})["text"]
    assert read(text)["network"]["wireguard"]["port"] == 4500
    assert combined({}, text)["text"] == text


@pytest.mark.parametrize(("is_member", "mode"), [(True, "cloud"), (False, "cloud_advanced")])
def test_only_a_new_host_gets_etcd_by_default(is_member, mode):
    assert read(combined({}, is_member=is_member)["text"])["installation"]["mode"] == mode


@pytest.mark.parametrize("mistake", [{"network": 5}, {"overlays": {"etcd": {"a": 1}}}, {"a\nb": 1}])
def test_keel_sees_a_mistake_of_the_inventory(mistake):
    text = combined(mistake)["text"]
    with pytest.raises(SpecError):
        read(text)
