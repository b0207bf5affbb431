"""What `keel mesh etcd reset` says about dead members, and about members without data."""

import pytest

from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.cluster.member_replacement_kit import lose
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    commands,
    die,
    join_all,
    three,
    with_key,
)

pytestmark = pytest.mark.simulated_hours
world = given(three)


def test_the_hint_replaces_the_dead_members(world):
    die(world, "bc")
    status, _, (hint,) = typed(world, "a", "mesh etcd reset --dead b --dead c")
    assert status == 0
    status, result = document(world, "a", with_key(world, command(hint, "mesh replace")) + " --yes")
    assert status == 0
    join_all(world, result, "xy")
    assert_whole(world, "axy", "abc")


def test_members_that_lost_their_data_are_shown_and_need_no_replacement(world):
    world.etcd.write_logs()
    for name in "bc":
        lose(world, name)
    table = typed(world, "a", "mesh etcd reset --dry-run")[1].splitlines()[1:4]
    states = dict(line.split()[:2] for line in table)
    assert states == {"a": "answers", "b": "no-data", "c": "no-data"}
    members = document(world, "a", "mesh etcd reset --dry-run")[1]["members"]
    assert {member["state"] for member in members} == {"answers"}
    status, _, (hint,) = typed(world, "a", "mesh etcd reset")
    assert (status, commands(hint)) == (0, ["mesh etcd status"])
