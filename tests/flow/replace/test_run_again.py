"""The same `keel mesh replace` again prints the same tokens, and never replaces a new machine."""

import re

import pytest

from tests.flow.commands import document, typed
from tests.flow.replace.replace_kit import (
    die,
    follow_next,
    join,
    join_all,
    key,
    machines,
    member_names,
    refused,
    replace,
    run,
    signer_dead,
    signer_replaced,
    tokens,
    two_dead,
    until_voters,
)

pytestmark = pytest.mark.simulated_hours


def is_member(world, at, host):
    return world.member(at, host) is not None


def test_the_same_tokens_are_printed_without_a_question(tmp_path):
    world = two_dead(tmp_path)
    first = tokens(replace(world, "c", "a b"))
    assert run(world, "c", "mesh replace a b") == f"a: {first['a']}\nb: {first['b']}"
    assert run(world, "c", "mesh replace b") == f"b: {first['b']}"
    join(world, "x", first["a"])
    again = replace(world, "c", "a b")
    assert (tokens(again), again["joined"], again["removed"]) == ({"b": first["b"]}, ["a"], [])


def test_an_expired_token_is_followed_by_a_new_one(tmp_path):
    world = signer_dead(tmp_path)
    first = tokens(replace(world, "b", "a"))
    world.net.clock.leap(25 * 3600.0)
    world.timers(*"bc")
    second = tokens(replace(world, "b", "a"))
    assert second != first
    join(world, "x", second["a"])
    assert member_names(world, "b") == "abc"


@pytest.mark.parametrize("offline", ["", "x", "xc"])
def test_the_new_machine_is_not_replaced(tmp_path, offline):
    world = signer_replaced(tmp_path)
    die(world, offline)
    before = machines(world)
    line = f"mesh replace a --key {key(world)}"
    status, plan = document(world, "b", f"{line} --dry-run")
    assert (status, plan["steps"]) == (0, [])
    status, out, err = typed(world, "b", f"{line} --yes")
    assert (status, out) == (0, "Nothing to do.")
    assert err[0].startswith("keel: the old a has already been replaced.")
    assert machines(world) == before


def test_a_new_machine_that_dies_is_replaced_under_the_printed_name(tmp_path):
    world = signer_replaced(tmp_path)
    die(world, "x")
    (name,) = re.findall(r"a~\w+", typed(world, "b", "mesh replace a")[2][0])
    join_all(world, replace(world, "b", name), "y")
    die(world, "y")
    for repeated in (name, "a"):
        assert replace(world, "b", repeated)["joined"] == ["a"]
    assert (is_member(world, "b", "x"), is_member(world, "b", "y")) == (False, True)


def test_a_command_that_named_one_more_member_spares_the_new_machine_too(tmp_path):
    """The token for a is from the first command, and only the token for c is from the second."""
    world = signer_dead(tmp_path)
    first = tokens(replace(world, "b", "a"))
    die(world, "c")
    second = tokens(replace(world, "b", "a c"))
    assert second["a"] == first["a"]
    join(world, "x", second["a"])
    world.net.nodes["x"].power_off()
    assert tokens(replace(world, "b", "a c")) == {"c": second["c"]}
    assert is_member(world, "b", "x")


def test_the_hint_tells_a_dead_new_machine_from_the_old_one(tmp_path):
    world = two_dead(tmp_path)
    join(world, "x", tokens(replace(world, "c", "a b"))["a"])
    until_voters(world, "cx")
    die(world, "x")
    error = refused(world, "c", f"mesh replace a b --key {key(world)}")
    assert error["rule"] == "reset-silent"
    follow_next(world, "c", error)
    assert not is_member(world, "c", "x")
    until_voters(world, "c")


def test_a_removed_member_can_be_named_by_its_address(tmp_path):
    world = signer_dead(tmp_path)
    address = world.loaded("a").address.compressed
    first = tokens(replace(world, "b", address))
    assert tokens(replace(world, "b", address)) == first


def test_the_dry_run_of_a_repeated_command_says_what_the_command_would_print(tmp_path):
    world = two_dead(tmp_path)
    join(world, "x", tokens(replace(world, "c", "a b"))["a"])
    _, plan = document(world, "c", "mesh replace a b --dry-run")
    assert [(step["action"], step["subject"]) for step in plan["steps"]] == [("show-invite", "b")]
    assert plan["cautions"][0].startswith("the old a has already been replaced")
