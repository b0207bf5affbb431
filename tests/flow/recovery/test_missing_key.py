"""A mesh without a recovery key is told the command that adds one."""

import pytest

from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_voters

world = given(three_voters)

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
    assert ("into a new mesh" in error["remedy"]) == (dead == "a")
