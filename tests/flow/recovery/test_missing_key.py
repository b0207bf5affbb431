"""A mesh without a recovery key is told the command that adds one."""

import re

import pytest

from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_voters
from tests.flow.held import codes
from tests.flow.replace.replace_kit import die

world = given(three_voters, has_key=False)

ADD = "`keel mesh recovery-key FILE` on a"


@pytest.mark.parametrize(
    "line",
    [
        "mesh remove a",
        "mesh remove c --key /root/key",
        "mesh remove a --stolen",
        "mesh remove c --stolen",
        "mesh recovery-key --check /root/key",
    ],
)
def test_a_refusal_names_the_command_and_the_senior_member(world, line):
    status, error = document(world, "b", line)
    assert (status, ADD in error["remedy"]) == (3, True)


@pytest.mark.parametrize(
    ("dead", "line"),
    [
        ("c", "mesh replace c --yes"),
        ("a", "mesh replace a --yes"),
        ("a", "mesh etcd signer replace"),
    ],
)
def test_so_does_a_refusal_after_a_death(world, dead, line):
    world.off(dead)
    status, error = document(world, "b", line)
    assert (status, ADD in error["remedy"]) == (3, True)
    ways_out = re.findall(r'"(\w+) [^"]+" in docs/reference-recovery.md', error["remedy"])
    assert ways_out == (["Voting", "Moving"] if dead == "a" else [])


def test_a_vote_is_not_offered_without_a_majority(world):
    die(world, "ac")
    remedy = document(world, "b", "mesh replace a c --yes")[1]["remedy"]
    assert ("Voting" in remedy, "into a new mesh" in remedy) == (False, True)


def test_a_vote_is_not_offered_after_a_theft(world):
    remedy = document(world, "b", "mesh remove a --stolen")[1]["remedy"]
    assert ("Voting" in remedy, "into a new mesh" in remedy) == (False, True)


def test_every_member_warns_from_the_first_day(world):
    assert [codes(world, name) for name in "abc"] == [["signer-unexported"]] * 3
