"""A token, or a node without its first certificate, may have missed any number of changes."""

import pytest

from tests.cases import cases
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.etcd.signer.missed_kit import (
    assert_caught_up,
    move,
    replace_root,
    reset,
    rotate,
    rounds,
)
from tests.flow.held import failed, warned
from tests.flow.replace.replace_kit import (
    command,
    die,
    join,
    join_all,
    key,
    replace,
    run,
    three,
    until_voters,
)

pytestmark = pytest.mark.simulated_hours
world = given(three)


def invite(world, name):
    return document(world, name, "mesh invite")[1]["token"]


@cases("inviter", {"from the signer": "a", "from a member": "b"})
@cases("change", {"rotation": rotate, "replace-ca-now": replace_root})
def test_a_token_works_after_the_root_was_replaced(world, inviter, change):
    token = invite(world, inviter)
    change(world)
    join(world, "d", token)
    assert_caught_up(world, "abcd", "a")


def test_a_token_works_after_the_signer_has_moved_and_replaced_the_root(world):
    token = invite(world, "a")
    move(world, "a", "b")
    replace_root(world, "b")
    join(world, "d", token)
    assert_caught_up(world, "abcd", "b")


def test_a_token_works_after_a_reset(world):
    token = invite(world, "a")
    reset(world, "a", "bc")
    join(world, "d", token)
    for name in "bc":
        world.boot(name)
    assert_caught_up(world, "abcd", "a")


def test_the_token_of_a_replacement_works_after_the_root_was_replaced(world):
    die(world, "a")
    result = replace(world, "b", "a")
    replace_root(world, "b")
    join_all(world, result, "x")
    assert_caught_up(world, "bcx", "b")


def join_without_certificate(world):
    """d joins through b while the signer is off, and is then off itself."""
    world.off("a")
    join(world, "d", invite(world, "b"))
    world.off("d")
    world.boot("a")
    until_voters(world, "abc")


def test_a_member_without_a_certificate_gets_the_new_root_through_its_inviter(world):
    join_without_certificate(world)
    replace_root(world)
    world.boot("d")
    assert_caught_up(world, "abcd", "a")


def test_the_hint_works_if_that_inviter_was_removed(world):
    join_without_certificate(world)
    move(world, "a", "c")
    replace_root(world, "c")
    run(world, "a", f"mesh remove b --key {key(world)}")
    world.off("b")
    world.boot("d")
    rounds(world)
    assert failed(world, "d") == ["grant-root-unknown"]
    (hint,) = [one["remedy"] for one in warned(world, "d") if one["code"] == "etcd-failed"]
    run(world, "d", command(hint, "mesh trust"))
    assert_caught_up(world, "acd", "c")
