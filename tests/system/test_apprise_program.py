"""The text for a service of Apprise. netns/inside/apprise_urls.py uses Debian's own Apprise."""

from types import SimpleNamespace

import pytest

from keel.system.apprise_program import MORE, body_for

ALERT = "critical: b is down"
HINT = "hint: run 'keel mesh remove b', but only after b has been switched off for good"


def service(limit, form="text"):
    return SimpleNamespace(body_maxlen=limit, notify_format=form, service_name="Pager")


@pytest.mark.parametrize(("limit", "last"), [(160, HINT), (100, MORE)])
def test_a_hint_is_whole_or_left_out(limit, last):
    assert body_for(service(limit), "keel", f"{ALERT}\n{HINT}") == f"{ALERT}\n{last}"


def test_a_long_line_stays_inside_its_code_block():
    body = body_for(service(100, "markdown"), "keel", "<@123> " * 100)
    assert body.count("```") == 2
    assert len(body) <= 100
    assert "<" not in body
