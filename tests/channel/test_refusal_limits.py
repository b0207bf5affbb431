"""A refusal's rule reaches logs and JSON documents, so it is as short as its text."""

import pytest

from keel.formats import codec
from keel.mesh.channel.refusals import Refusal
from keel.results.errors import BadValue


def received(rule):
    return codec.from_json(Refusal, {"rule": rule, "text": "no", "remedy": "wait"})


def test_a_rule_of_more_than_600_characters_is_refused():
    assert received("a" * 600).rule == "a" * 600
    with pytest.raises(BadValue):
        received("a" * 601)
