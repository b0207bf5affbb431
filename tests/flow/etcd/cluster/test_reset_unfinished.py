"""A reset has replaced the old cluster, and the old voters return, but nobody runs the new one."""

import pytest

from tests.flow.commands import document, typed
from tests.flow.held import warned
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    die,
    hint_of,
    join_all,
    replace,
    run,
    three,
)

pytestmark = pytest.mark.simulated_hours


def interrupted_reset(scratch, **behind):
    """The signer a has signed its own reset, and was killed before it saved the record."""
    world = three(scratch)
    die(world, "bc", **behind)
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: "reset.json" in text and text.startswith("disk create")
    assert node.dies(lambda: typed(world, "a", "mesh etcd reset --dead b --dead c"))
    node.effects.crash_on = lambda _: False
    return world


def come_back(world, names):
    for name in names:
        world.boot(name)
    world.timers(*names, rounds=3)


def test_the_hint_completes_an_interrupted_reset(tmp_path):
    world = interrupted_reset(tmp_path)
    come_back(world, "abc")
    assert not world.etcd.processes
    (hint,) = {hint_of(world, name, "etcd-waits") for name in "abc"}

    run(world, "a", command(hint, "mesh etcd reset"))

    assert_whole(world, "abc", "abc")


def test_a_returned_voter_with_a_newer_log_completes_an_interrupted_reset(tmp_path):
    world = interrupted_reset(tmp_path, a=1, c=1)
    come_back(world, "abc")
    assert document(world, "a", "mesh etcd reset")[1]["rule"] == "reset-not-newest"

    run(world, "b", "mesh etcd reset")

    assert_whole(world, "abc", "abc")


def test_the_old_voters_go_on_after_the_survivor_of_a_reset_has_died(tmp_path):
    world = three(tmp_path)
    die(world, "bc")
    run(world, "a", "mesh etcd reset --dead b --dead c")
    for name in "bc":
        world.boot(name)
        world.sync(name)
    world.net.nodes["a"].power_off()
    world.timers(*"bc", rounds=3)
    assert "member-down" in [warning["code"] for warning in warned(world, "b")]

    join_all(world, replace(world, "b", "a"), "x")
    world.timers(*"bcx", rounds=2)
    run(world, "b", command(hint_of(world, "b", "etcd-waits"), "mesh etcd reset"))

    assert_whole(world, "bcx", "abc")
