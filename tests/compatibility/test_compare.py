"""The comparison finds each kind of break, and ignores what differs between any two runs."""

import re

import pytest

from tests.compatibility.__main__ import accepted_patterns, report
from tests.compatibility.facts import terms_of

TERMS = {"waits_for", "text", "id", "rule", "window-open"}


def run(*, status=0, waits_for="b", subject="b", metrics=('blocked{member="b"} 1.0',), **more):
    document = {"rotation": {"waits_for": [waits_for]}, "text": "old", "id": "0123abcd45", **more}
    record = {
        "fault": None,
        "commands": [("mesh status --check", status, document)],
        "alerts": [("rotation-waits", "warning", subject)],
        "metrics": metrics,
    }
    return {"story": record}


BREAKS = {
    "changed: mesh status: exit status = 0": {"status": 1},
    'changed: mesh status: .rotation.waits_for[] = "b"': {"waits_for": "you"},
    "changed: alert rotation-waits = warning b": {"subject": "you"},
    'gone: metric blocked{member="b"} = 1.0': {"metrics": ()},
    "changed: mesh status: .text = a text": {"text": None},
}


@pytest.mark.parametrize("line", BREAKS)
def test_a_break_is_listed_and_fails_unless_it_is_accepted(line, capsys):
    assert report(run(), run(**BREAKS[line]), TERMS, accepted_patterns()) == 1
    assert capsys.readouterr().out.splitlines()[:-1] == [f"story: {line}"]
    assert report(run(), run(**BREAKS[line]), TERMS, [re.compile("story: ")]) == 0


def test_a_new_field_another_sentence_and_another_id_are_no_break():
    assert report(run(), run(text="new", id="fedcba9876", added=1), TERMS, []) == 0


def test_only_a_field_or_a_rule_that_the_manual_shows_can_break():
    assert report(run(hidden=[1], rule="form-lost"), run(rule="other"), TERMS, []) == 0
    assert report(run(rule="window-open"), run(rule="other"), TERMS, []) == 1


def test_the_terms_of_a_page_are_the_words_of_its_code(tmp_path):
    page = tmp_path / "page.md"
    page.write_text("Read `members[].path` with\n```\njq .token\n```\nor match `not-in-mesh`.\n")
    assert terms_of(page) == {"members", "path", "jq", "token", "not-in-mesh"}


def test_the_check_fails_if_it_has_compared_nothing():
    failed = {"story": {"fault": "a dead end"}}
    assert report(failed, run(), TERMS, []) == report(run(), failed, TERMS, []) == 1


@pytest.mark.parametrize(
    "pattern", ["hints-in-a-circle:", "(x|hints-in-.*)", r"hints-in-a-circle: \w+: ", ".*: gone"]
)
def test_a_pattern_must_name_more_than_a_sequence(tmp_path, pattern):
    file = tmp_path / "accepted.txt"
    file.write_text("hints-in-a-circle: gone: alert member-down\n")
    assert len(accepted_patterns(file)) == 1
    file.write_text(pattern)
    with pytest.raises(SystemExit, match="accepts any difference"):
        accepted_patterns(file)
