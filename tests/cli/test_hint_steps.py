"""The layout of a hint as steps."""

import os
import random
import re

import pytest

from keel.mesh.monitoring.problems.catalog import CATALOG
from keel.text import hint_steps
from keel.text.durations import duration

LAYOUTS = {
    "run `keel mesh up` to restore the settings": """\
hint: Run this to restore the settings:
    keel mesh up""",
    "check that b is running. If b is lost, run `keel mesh replace b --key FILE` on c": """\
hint:
1. Check that b is running.
2. If b is lost, run on c:
     keel mesh replace b --key FILE
   FILE is the path of the recovery key.""",
    "if c runs, run `keel mesh invite` here, and `keel mesh join` on c, then wait. Then look": """\
hint: If c runs, run this here:
    keel mesh invite
  and on c:
    keel mesh join
  then wait. Then look.""",
    "etcd waits. If not, `journalctl -u etcd` shows why": """\
hint:
1. etcd waits.
2. If not, this shows why:
     journalctl -u etcd""",
    "do not run `keel mesh leave`. Set `a: b` instead": """\
hint: Do not run `keel mesh leave`. Set `a: b` instead.""",
    'run `mv "a. B" .` now. See "A. B" in docs/x.md': """\
hint: Run this now:
    mv "a. B" .
  See "A. B" in docs/x.md.""",
}


@pytest.mark.parametrize("hint", LAYOUTS)
def test_the_layout(hint):
    assert "\n".join(hint_steps.lines(hint)) == LAYOUTS[hint]


def test_a_long_command_stays_whole_and_alone():
    command = "keel mesh replace " + " ".join(["a-long-name"] * 9)
    lines = hint_steps.lines(f"if it is so, run `{command}` on b", 40, label="  hint:")
    assert [line.strip() for line in lines if len(line) > 40] == [command]


def test_every_order_in_the_catalog_gets_a_line_of_its_own():
    for entry in CATALOG.values():
        lines = [line.strip() for line in hint_steps.lines(entry.remedy)]
        assert set(re.findall("[Rr]un `([^`]+)`", entry.remedy)) <= set(lines), entry.remedy


def test_no_word_of_any_text_is_lost():
    dice = random.Random(1)
    pieces = ("run `", "`", ". ", ", ", " and ", ", then ", " shows ", "If ", '"', "\n", ".", " ")
    for _ in range(3000):
        words = [f"w{number}x" for number in range(dice.randrange(8))]
        hint = "".join(word + "".join(dice.choices(pieces, k=2)) for word in words)
        shown = " ".join(hint_steps.lines(hint)).lower()
        assert sorted(re.findall(r"w\dx", shown)) == words, hint


def test_only_a_terminal_gets_the_steps_of_an_error(tmp_path):
    error = "keel: error: it failed\nkeel: hint: run `keel mesh up`"
    with (tmp_path / "log").open("w") as file:
        assert hint_steps.for_stream(error, file) == error
    ours, theirs = os.openpty()
    with open(ours, "w"), open(theirs, "w") as terminal:
        shown = hint_steps.for_stream(error, terminal)
    assert shown == "keel: error: it failed\nkeel: hint: Run:\n    keel mesh up"


@pytest.mark.parametrize(
    ("seconds", "text"), [(119, "119 s"), (1001, "17 minutes"), (7200, "2 hours"), (3e5, "3 days")]
)
def test_a_duration_has_the_unit_that_people_use(seconds, text):
    assert duration(seconds) == text
