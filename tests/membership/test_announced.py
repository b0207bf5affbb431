"""A member's facts, and their words in the self record."""

from ipaddress import IPv4Network

import pytest

from keel.mesh.membership.announced import KINDS_OF_MESSAGE, Declared, Facts, parse, to_words
from keel.values.record_types import fields_of

WORDS = {
    "new-fields.v1": Facts(reads_new_fields=True),
    "copies-snapshots.v1": Facts(copies_snapshots=True),
    "sends-alerts.v1": Facts(sends_alerts=True),
    "slow-disk.v1": Facts(has_slow_disk=True),
    "low-disk.v1": Facts(has_low_disk=True),
    "key-file.v1": Facts(has_key_file=True),
    "new-machine.v1": Facts(is_new_machine=True),
    "site=home": Facts(site="home"),
    "ipv4=10.77.0.0/16": Facts(ipv4_range=IPv4Network("10.77.0.0/16")),
    "quota=512": Facts(quota_mb=512),
    "spec-quota=512": Facts(stated_quota_mb=512),
    "election=2000": Facts(election_ms=2000),
    "registrar.v1": Facts(has_registrar=True),
    "services=a:80,b:53:etcd": Facts(services=(Declared("a", 80, False), Declared("b", 53, True))),
    "services-digest=0f": Facts(services_digest="0f"),
}


@pytest.mark.parametrize(("word", "facts"), WORDS.items(), ids=WORDS)
def test_a_fact_has_the_word_that_other_releases_read(word, facts):
    assert to_words(facts) == (*KINDS_OF_MESSAGE, word)
    assert parse((word,)) == facts


def test_every_fact_has_a_word():
    assert all(fields_of(parse(tuple(WORDS))).values())


@pytest.mark.parametrize("word", ["later.v1", "spec-quota=none", "quota=0", "site=", "ipv4=x"])
def test_an_unknown_word_or_an_invalid_value_is_ignored(word):
    assert parse((word, "low-disk.v1")) == Facts(has_low_disk=True)
