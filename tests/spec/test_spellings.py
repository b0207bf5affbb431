"""The spec as people type and save it: the same settings, or an error that names the cause."""

import json
import os
from contextlib import suppress
from email.message import EmailMessage
from functools import reduce

import pytest
from hypothesis import given, settings, strategies as st

from keel.formats import codec
from keel.results.errors import SpecError
from keel.spec import yaml_text
from keel.spec.edit import set_etcd_overlay
from keel.spec.model import CommandTarget, DirectoryCopy, MailChannel, Overlay
from keel.spec.parse import READERS, parse_spec, render_spec
from tests.cases import cases

SPEC = """\
# f\u00fcr Ana
installation:
  mode: cloud_advanced
node:
  name: web-1
network:
  wireguard:
    port: 51821
    endpoints:
      - "[2001:db8::7]:51821"
monitor:
  channels:
    - type: mail
      to: ops@example.org
    - {type: webhook, url: "https://hooks.example/T1"}
backup:
  copies:
    - type: directory
      path: /mnt/b\u00fcro
    - type: command
      argv: [/bin/sh, -c, "cat > /dev/null"]
"""
SAVED = {
    "CRLF": SPEC.replace("\n", "\r\n").encode(),
    "CR": SPEC.replace("\n", "\r").encode(),
    "no last newline": SPEC.rstrip().encode(),
    "trailing blanks": SPEC.replace("\n", "  \n").encode(),
    "indented": "".join(f"    {line}\n" for line in SPEC.splitlines()).encode(),
    "UTF-16 BE with a mark": f"\ufeff{SPEC}".encode("utf-16-be"),
    **{
        encoding: SPEC.replace("\n", "\r\n").encode(encoding)
        for encoding in ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")
    },
}


@cases("raw", SAVED)
def test_a_spec_means_the_same_however_it_was_saved_and_keel_can_edit_it(raw):
    assert parse_spec(raw) == parse_spec(SPEC.encode())
    edited = set_etcd_overlay(raw, Overlay.ENABLED)
    assert parse_spec(edited) == parse_spec(f"{SPEC}overlays: {{etcd: enabled}}".encode())


@cases("raw", SAVED)
def test_an_error_names_the_same_line_however_the_spec_was_saved(raw):
    with pytest.raises(SpecError, match=r"node\.name: .*\(line 5\)"):
        parse_spec(raw.replace(b"-", b"_", 1))


@cases(
    "plain, typed",
    {
        "mode": ("cloud_advanced", "Cloud-Advanced"),
        "name": ("web-1", "'Web-1 '"),
        "type": ("type: mail", "type: Mail"),
        "endpoint": ('"[2001:db8::7]:51821"', '" [2001:0DB8:0::7]:51821 "'),
        "mail link": ("ops@example.org", "mailto:ops@example.org"),
        "mail in brackets": ("ops@example.org", "<ops@example.org>"),
        "URL": ('T1"', 'T1 "'),
        "block scalar": ("path: ", "path: >\n        "),
    },
)
def test_another_spelling_of_a_setting_means_the_same(plain, typed):
    assert plain in SPEC
    assert parse_spec(SPEC.replace(plain, typed).encode()) == parse_spec(SPEC.encode())


def use_or_refuse(raw):
    """Use a spec as keel does. Any exception other than SpecError is a bug in keel."""
    with suppress(SpecError):
        spec = parse_spec(raw)
        codec.dumps(yaml_text.load(raw))  # for the cache
        for target in (*spec.monitor.channels, *spec.backup.copies):
            match target:
                case CommandTarget(argv=words):
                    assert b"\0" not in os.fsencode("".join(words))
                case DirectoryCopy(path=path):
                    assert b"\0" not in os.fsencode(path)
                case MailChannel(to=address):
                    EmailMessage()["To"] = address
        render_spec(spec)
        set_etcd_overlay(raw, Overlay.ENABLED)


TEXTS = ("", " ", "/\0", "/\ud800", "a@[", "\u00b2", "1.2.3.4:" + "9" * 5000, "/" + "n" * 5000)
ODD_VALUES = (
    *map(json.dumps, TEXTS),
    *("~", "true", "-1", "1.5", ".nan", "0x_", "0x" + "f" * 5000, "2001-01-01", "2001-13-45", "="),
    *(
        '"\\UFFFFFFFF"',
        "[]",
        "[[]]",
        "[~]",
        "{}",
        "{1: 2}",
        "{[[a]]: b}",
        "{<<: 1}",
        "\u201cx\u201d",
    ),
)
ENTRIES = (
    *("{}", "[{}]", "[{{type: {}}}]", "[{{type: mail, to: {}}}]", "[{{type: webhook, url: {}}}]"),
    *("[{{type: directory, path: {}}}]", "[{{type: command, argv: [{}]}}]"),
)
LISTS = ("network.wireguard.endpoints", "monitor.channels", "backup.copies")


@pytest.mark.parametrize("key", READERS)
def test_no_value_of_a_setting_ends_in_a_bug(key):
    for entry in ENTRIES if key in LISTS else ENTRIES[:2]:
        for value in ODD_VALUES:
            names = reversed(key.split("."))
            text = reduce(lambda inner, name: f"{{{name}: {inner}}}", names, entry.format(value))
            use_or_refuse(text.encode())


SLIPS = (
    *"\t\r\n \"'[]{},#|>@\\\x1a\x85\u00a0\u2028\ufeff",
    *(": ", "? ", "- ", "&a ", "*a", "! ", "<<: ", "\n---\n", "\n...\n", "\n[[a]]: b\n"),
    *(f"\n%YAML {version}\n---\n" for version in ("1.1", "1.3", "2.0")),
)


@settings(max_examples=300)
@given(
    st.lists(st.tuples(st.integers(0, len(SPEC)), st.sampled_from(SLIPS)), min_size=1, max_size=3),
    st.sampled_from(("utf-8", "utf-16", "cp1252")),
    st.none() | st.integers(0, len(SPEC)),
)
def test_no_typing_error_and_no_truncation_ends_in_a_bug(slips, encoding, end):
    text = SPEC
    for at, slip in slips:
        text = text[:at] + slip + text[at:]
    use_or_refuse(text.encode(encoding, errors="replace")[:end])


@pytest.mark.parametrize("address", ["ops@[192.0.2.1]", "ops@[IPv6:2001:db8::1]"])
def test_a_mail_address_may_name_its_server_by_address(address):
    spec = parse_spec(f'monitor: {{channels: [{{type: mail, to: "{address}"}}]}}'.encode())
    assert spec.monitor.channels[0].to == address


@pytest.mark.parametrize(
    ("text", "nested"),
    [
        ("etcd.election_ms: 1500", "`etcd: {election_ms: VALUE}`"),
        ("network.wireguard.port: 1", "`network: {wireguard: {port: VALUE}}`"),
        ("network: {wireguard.port: 1}", "`wireguard: {port: VALUE}`"),
        ("network.wireguard: {port: 1}", "`network: {wireguard: VALUE}`"),
        ("etcd.election: 1500", "unknown key"),
    ],
)
def test_a_setting_that_is_spelled_with_dots_is_shown_nested(text, nested):
    with pytest.raises(SpecError) as raised:
        parse_spec(text.encode())
    assert nested in raised.value.problem


@pytest.mark.parametrize(
    "text",
    [
        "monitor: {channels: [{type: apprise, url:json://h.example/s3cret}]}",
        "monitor: {channels: [{type: apprise, url: json://h.example/a,s3cret}]}",
        "monitor: {channels: [{type: webhook, [http://h.example/s3cret]}]}",
        "monitor: {channels: [{http://h.example/s3cret, http://h.example/s3cret}]}",
        "monitor: {heartbeat: http://h.example/a,s3cret}",
        "http://h.example/s3cret: heartbeat",
        "backup: {copies: [{type: command, argv: /bin/upload, s3cret}]}",
        "backup:\n  keep: 7\n    http://h.example/s3cret",
    ],
)
def test_a_typing_error_does_not_reveal_a_secret(text):
    with pytest.raises(SpecError, match=r"line \d") as caught:
        parse_spec(text.encode())
    assert "s3cret" not in str(caught.value)
