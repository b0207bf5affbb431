"""`keel mesh replace` never reports success while it leaves the mesh without a signer."""

import pytest

from tests.earlier_release import vote_out
from tests.flow.arranged import arranged, given
from tests.flow.commands import document
from tests.flow.etcd.cluster.member_replacement_kit import lose
from tests.flow.growing import three_voters
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    commands,
    die,
    disk_of,
    follow_next,
    hint_of,
    join,
    join_line,
    key,
    refused,
    replace,
    run,
    signer_dead,
    signer_replaced,
    until_voters,
    with_key,
)
from tests.flow.world import SPEC

pytestmark = pytest.mark.simulated_hours


def join_as_a(world):
    """The host x joins under the name of the removed signer, with an ordinary invite."""
    world.timers(*"bc")
    world.node("x").paths.spec.write_text(SPEC.format(mode="cloud_advanced", name="a"))
    run(world, "x", join_line(world, "x", run(world, "b", "mesh invite")))
    world.timers(*"bcx")
    return world


@arranged
def name_taken(scratch):
    world = signer_dead(scratch)
    run(world, "b", f"mesh remove a --key {key(world)} --confirm a")
    return join_as_a(world)


world = given(name_taken)


def hinted(world, at):
    return with_key(world, command(hint_of(world, at, "signer-lost"), "mesh replace"))


def test_the_hint_names_the_old_signer_and_spares_the_new_machine(world):
    status, result = document(world, "c", f"{hinted(world, 'c')} --yes")
    assert (status, result["took_over_signing"]) == (0, True)
    assert (result["removed"], result["tokens"]) == ([], [])
    assert_whole(world, "bcx", "abc")


def test_without_a_recovery_key_the_hint_works_with_the_old_disk(tmp_path):
    world = three_voters(tmp_path, has_key=False)
    die(world, "a")
    vote_out(world, "a", "bc")
    join_as_a(world)
    (line,) = commands(hint_of(world, "c", "signer-lost"))
    run(world, "c", f"{line} --from {disk_of(world, 'a')} --yes")
    assert_whole(world, "bcx", "abc")


def test_the_old_address_names_the_old_signer(world):
    assert replace(world, "b", world.loaded("a").address.compressed)["took_over_signing"]
    assert_whole(world, "bcx", "abc")


def test_the_plain_name_is_refused_with_the_name_of_the_old_signer(world):
    error = refused(world, "b", f"mesh replace a --key {key(world)}")
    assert error["rule"] == "replace-answers"
    follow_next(world, "b", error)
    assert_whole(world, "bcx", "abc")


def test_the_new_machine_names_a_member_that_can_take_over(world):
    line = hinted(world, "x")
    error = refused(world, "x", line)
    assert error["rule"] == "replace-not-in-cluster"
    run(world, error["remedy"].split()[-1], f"{line} --yes")
    assert_whole(world, "bcx", "abc")


def test_a_lost_quorum_is_repaired_too(world):
    world.etcd.write_logs()
    lose(world, "b")
    assert document(world, "c", f"{hinted(world, 'c')} --yes")[1]["reset"]
    assert_whole(world, "bcx", "abc")


def test_the_same_command_completes_a_run_that_was_killed_before_the_reset(world):
    world.etcd.write_logs()
    lose(world, "b")
    line = f"{hinted(world, 'c')} --yes"
    node = world.net.nodes["c"]
    node.effects.crash_on = lambda effect: effect == "stop etcd.service"
    assert node.dies(lambda: run(world, "c", line))
    node.new_life()
    assert document(world, "c", line)[1]["reset"]
    assert_whole(world, "bcx", "abc")


def test_a_repeated_command_is_refused_if_the_new_machine_was_the_signer_and_died(tmp_path):
    world = signer_replaced(tmp_path)
    run(world, "b", "mesh etcd signer move a")
    world.timers(*"bcx", seconds=7.0, rounds=2)
    die(world, "x")
    error = refused(world, "b", f"mesh replace a --key {key(world)}")
    assert error["rule"] == "replace-no-signer"
    line = with_key(world, command(error["remedy"], "mesh replace"))
    join(world, "y", run(world, "b", f"{line} --yes"))
    until_voters(world, "bcy")
