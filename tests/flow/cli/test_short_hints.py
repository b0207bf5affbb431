"""A hint gives the likely case in about 40 words, and leaves disasters out of ordinary jobs."""

import re

import pytest

from keel.cli.log import FORMER_MEMBERS
from keel.cli.status import collect_status
from keel.mesh.etcd.local.quota_policy import how_to_raise
from keel.mesh.monitoring.deciding import stories
from keel.places.unit_names import ETCD_UNIT
from tests.conventions.docs_kit import modules
from tests.conventions.test_losses import texts
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.monitoring.agreement_kit import assert_one_story
from tests.flow.replace.replace_kit import die, join_line, key, run, signer_replaced, three

MAX_WORDS = 45
DISASTER = re.compile("stolen|thief|permanently lost")

world, replaced = given(three), given(signer_replaced)


def length(hint):
    """People read a command as one word."""
    return len(re.sub("`[^`]*`", "command", hint).split())


def assert_ordinary(hints):
    assert hints
    assert [hint for hint in hints if length(hint) > MAX_WORDS or DISASTER.search(hint)] == []


def status_hints(world, name):
    found = collect_status(world.host(name))
    return [one.hint for one in (*stories.group(found.warnings), *found.advice)]


def test_no_text_that_names_a_command_is_long():
    """The other tests cover hints that keel joins from several texts."""
    too_long = [
        text
        for path, tree in modules().items()
        for _, text in texts(tree, path.stem)
        if "`keel " in text and "\n" not in text and length(text) > MAX_WORDS
    ]
    assert too_long == []


@pytest.mark.parametrize(
    ("off", "name", "line"),
    [
        ("", "a", "mesh leave --yes"),
        ("", "b", "mesh etcd signer move c"),
        ("", "b", "mesh replace c --key {key} --yes"),
        ("c", "a", "mesh etcd signer move c"),
        ("c", "b", "mesh leave --yes"),
        ("c", "b", "mesh etcd upgrade"),
        ("c", "b", "mesh etcd defrag"),
        ("c", "b", "mesh etcd restart"),
        ("ac", "b", "mesh leave --yes"),
    ],
)
def test_a_usual_slip_gets_a_short_hint(world, off, name, line):
    die(world, off)
    _, _, errors = typed(world, name, line.format(key=key(world)))
    assert_ordinary("\n".join(errors).split("keel: hint: ")[1:])


@pytest.mark.parametrize("off", ["c", "a"])
def test_the_hint_for_a_silent_member_is_short_and_ends_with_its_replacement(world, off):
    """The operator may have only this text, in an alert, when the machine has died."""
    die(world, off)
    collect_status(world.host("b"))  # samples the time of the last packets
    world.net.clock.sleep(600)
    world.find_paths(seconds=60)
    hint = status_hints(world, "b")[0]
    assert length(hint) <= MAX_WORDS
    assert not DISASTER.search(hint.partition(". ")[0])
    assert f"`keel mesh replace {off} " in hint


def test_while_etcd_is_stopped_on_most_voters_the_hint_is_to_look_there(world):
    for name in "bc":
        world.net.nodes[name].units.stop(ETCD_UNIT)
    world.etcd.settle()
    assert_ordinary(status_hints(world, "a"))


def test_the_plan_to_replace_a_dead_signer_speaks_of_no_theft(world):
    die(world, "a")
    assert not DISASTER.search(run(world, "b", f"mesh replace a --key {key(world)} --dry-run"))


def test_after_the_signer_is_replaced_only_the_long_status_speaks_of_theft(replaced):
    assert_ordinary(status_hints(replaced, "b"))
    assert not DISASTER.search(run(replaced, "b", "mesh status"))
    assert "replace-ca-now" in run(replaced, "b", "mesh status --long")
    assert_one_story(replaced, "b")


def test_several_members_raise_their_quotas_one_at_a_time():
    assert how_to_raise(512, "c", "b").endswith("one member at a time")
    assert how_to_raise(512, "b").endswith(" on b")


def test_after_a_used_token_the_status_asks_for_a_new_one(world):
    token = run(world, "a", "mesh invite")
    run(world, "x", join_line(world, "x", token))
    assert document(world, "y", join_line(world, "y", token))[1]["rule"] == "join-spent"
    hint = document(world, "y", "mesh status")[1]["remedy"]
    assert ("new token" in hint, "interrupted" in hint) == (True, False)
    run(world, "y", join_line(world, "y", run(world, "a", "mesh invite")))


def test_after_a_replacement_the_status_and_the_log_call_the_dead_machine_old(replaced):
    assert "the old a was removed, and had the key" in run(replaced, "b", "mesh status")
    _, table, notes = typed(replaced, "b", "mesh log")
    assert ("the old a" in table, "~" in table) == (True, False)
    assert f"keel: {FORMER_MEMBERS}" in notes
    assert f"keel: {FORMER_MEMBERS}" not in typed(replaced, "b", "mesh log --since tomorrow")[2]
