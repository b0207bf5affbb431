"""The section `services` of the spec."""

import json

import pytest
from hypothesis import given, strategies

from keel.formats import codec
from keel.mesh.membership import announced
from keel.results.errors import SpecError
from keel.spec.model import MAX_SERVICES, Service
from keel.spec.parse import parse_spec, render_spec, spec_of


def services(text):
    return parse_spec(f"services: {text}".encode()).services


def test_only_the_port_is_required():
    assert services("{shop: {port: 80}}") == {"shop": Service(unit="shop.service", port=80)}


def test_a_whole_declaration_survives_being_shown():
    text = (
        "{a: {unit: web@1, port: 80, check: '/?a=1', credentials_for: 1000, keys: {'{member}': x}}}"
    )
    spec = parse_spec(f"services: {text}".encode())
    assert (spec.services["a"].unit, spec.services["a"].credentials_for) == (
        "web@1.service",
        "1000",
    )
    assert parse_spec(render_spec(spec).encode()).services == spec.services


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("[shop]", "a mapping of names"),
        ("{shop: }", "port: this key is missing"),
        ("{shop: 80}", "expected a mapping"),
        ("{Shop: {port: 80}}", "lower-case"),
        ("{a.b: {port: 80}}", "lower-case"),
        ("{404: {port: 80}}", "in quotes"),
        ("{shop: {port: '80'}}", "Remove the quotes"),
        ("{shop: {port: 80, path: /}}", "Valid keys: unit, port, check"),
        ("{shop: {port: 80, check: 'http://shop/ready'}}", "such as /ready"),
        ('{shop: {port: 80, check: "/a\\r\\nHost: b"}}', "such as /ready"),
        ("{shop: {port: 80, unit: 'a;reboot'}}", "a systemd service"),
        ("{shop: {port: 80, unit: ../a}}", "a systemd service"),
        ("{shop: {port: 80, unit: a.socket}}", "a systemd service"),
        ("{shop: {port: 80, unit: 'a@'}}", "a systemd service"),
        ("{etcd: {port: 2379}}", "keel manages"),
        ("{shop: {port: 80, credentials_for: -o}}", "a user"),
        ("{shop: {port: 80, credentials_for: true}}", "in quotes"),
        ("{shop: {port: 80, keys: {a: b}}}", "must contain {member}"),
        ("{shop: {port: 80, keys: {'{member}': 1}}}", "in quotes"),
    ],
)
def test_a_mistake_is_explained(text, words):
    with pytest.raises(SpecError) as caught:
        services(text)
    assert words in caught.value.summary()


def test_the_most_services_with_the_longest_names_fit_in_a_self_record_and_one_more_is_refused():
    many = {f"{number:x>63}": {"port": 65535} for number in range(MAX_SERVICES)}
    facts = announced.with_settings(announced.Facts(), spec_of({"services": many}), has_etcd=True)
    assert announced.parse(announced.to_words(facts)) == facts
    assert len(codec.dumps(announced.to_words(facts))) < 5000
    with pytest.raises(SpecError, match="at most 64"):
        services(json.dumps(many | {"more": {"port": 1}}))


@given(strategies.text("ab1:,-. \n#etcd", max_size=20))
def test_no_word_of_another_member_gives_more_than_a_label_and_a_port(text):
    for declared in announced.parse((f"services={text}",)).services:
        assert declared.name.replace("-", "").isalnum()
        assert 0 < declared.port < 65536
