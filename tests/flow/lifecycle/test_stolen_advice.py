"""What the status advises after the only relay, a, was removed as stolen. b and c are running."""

import re

import pytest

from tests.flow.held import warned
from tests.flow.lifecycle.stolen_kit import lock_out, removed_on_b
from tests.flow.replace.relay_kit import begin, behind_nat, join_successor, pass_time, printed

pytestmark = pytest.mark.simulated_hours


def advised(world, host):
    """Return the commands of all warnings, none of which leads to the stolen machine."""
    old, warnings = world.loaded(host).name_of(world.loaded("a").key), warned(world, host)
    to_thief = rf"\b(on|[Bb]ring|[Ss]tart|that) {old}(?![\w~]| member| new)"
    assert not [one["remedy"] for one in warnings if re.search(to_thief, one["remedy"])]
    return [command for warning in warnings for command in warning["next"]]


def assert_removes_only_the_lost(commands):
    for one in commands:
        lost = {name for it in one["only_if"] if it["kind"] == "lost" for name in it["members"]}
        if re.search("remove|replace|reset", one["command"]):
            assert {"b", "c"} & set(one["command"].split()) <= lost, one


def test_before_the_successor_the_advice_is_to_lock_out_and_replace_the_relay(tmp_path):
    world = behind_nat(tmp_path)
    lock_out(world, "b", "a")
    for _ in range(4):
        pass_time(world)
        for host in "bc":
            commands = {one["command"] for one in advised(world, host)}
            assert commands == {
                "keel mesh remove a --stolen --key FILE --confirm a",
                "keel mesh replace a --key FILE",
            }


def test_after_the_successor_the_advice_is_to_reconnect(tmp_path):
    world = behind_nat(tmp_path)
    _, line = printed(lock_out(world, "b", "a"), "mesh replace")
    join_successor(world, "b", begin(world, "b", f"{line} --yes"))
    for _ in range(3):
        pass_time(world)
        for host in "bx":
            commands = advised(world, host)
            assert ("c", "keel mesh join") in [(one["on"], one["command"]) for one in commands]
            assert_removes_only_the_lost(commands)


def test_a_member_that_lacks_the_removal_gives_no_harmful_advice(tmp_path):
    world = removed_on_b(tmp_path)
    pass_time(world, 4)
    assert warned(world, "c")
    assert_removes_only_the_lost(advised(world, "c"))
