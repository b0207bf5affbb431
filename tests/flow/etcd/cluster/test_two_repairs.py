"""A member has lost its data while another repair is under way. Neither waits for the other."""

import pytest

from keel.values.types import LOCALHOST
from tests.earlier_release import vote_out
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.etcd.cluster.member_replacement_kit import lose
from tests.flow.growing import (
    days,
    five_voters,
    four_voters,
    learners,
    off,
    the_cluster,
    three_and_a_learner,
    three_voters,
    voters,
)
from tests.flow.held import codes
from tests.flow.replace.replace_kit import command, hint_of, living, run, until_voters

pytestmark = pytest.mark.simulated_hours
RECOVER = "mesh etcd recover"


world = given(three_and_a_learner)


def recover_as_hinted(world, name):
    return run(world, name, command(hint_of(world, name, "etcd-down"), "mesh etcd recover"))


def assert_repaired(world, names):
    until_voters(world, names)
    world.timers(*living(world), seconds=7.0)
    for name in names:
        assert world.host(name).etcd_at(LOCALHOST).get(b"early") == b"kept"
        assert not [code for code in codes(world, name) if code.startswith("etcd-")]


@pytest.mark.parametrize("name", ["b", "a"], ids=["a member", "the signer"])
def test_a_voter_is_replaced_while_a_learner_waits_for_its_promotion(world, name):
    lose(world, name)
    world.timers(*"abcd", seconds=7.0)
    assert learners(world) == ["d"]
    recover_as_hinted(world, name)
    assert_repaired(world, "abcd")


@pytest.mark.parametrize("order", ["bd", "db"])
def test_a_voter_and_the_learner_are_replaced_in_either_order(world, order):
    for name in order:
        lose(world, name)
    for name in order:
        run(world, name, RECOVER)
    assert_repaired(world, "abcd")


def test_two_voters_of_five_are_replaced_at_once(tmp_path):
    world = five_voters(tmp_path)
    for name in "bc":
        lose(world, name)
    for name in "bc":
        recover_as_hinted(world, name)
    assert_repaired(world, "abcde")


@pytest.mark.parametrize("name", ["b", "a"], ids=["a member", "the signer"])
def test_a_replacement_that_waits_for_a_dead_learner_names_the_way_out(world, name):
    off(world, "d")
    lose(world, name)
    pending = recover_as_hinted(world, name)
    world.timers(*"abc", seconds=7.0)
    run(world, "a", command(pending, "mesh etcd form"))
    assert_repaired(world, "abc")


def test_the_signer_reports_a_dead_learner_that_blocks_a_replacement(world):
    off(world, "d")
    lose(world, "b")
    run(world, "b", RECOVER)
    days(world, 1.1)
    world.timers(*"abc", seconds=7.0)
    run(world, "a", command(hint_of(world, "a", "etcd-failed"), "mesh etcd form"))
    assert_repaired(world, "abc")


def test_the_dry_run_beside_a_learner_changes_nothing(world):
    lose(world, "b")
    assert document(world, "b", f"{RECOVER} --dry-run")[0] == 0
    assert (voters(world), learners(world)) == ("abc", ["d"])


def test_a_new_root_and_a_replacement_do_not_wait_for_each_other(tmp_path):
    """The new signer waits for the restarts, and the restarts need every voter's consent."""
    world = four_voters(tmp_path, has_key=False)
    off(world, "a")
    vote_out(world, "a", "bcd")
    world.timers(*"bcd", seconds=7.0)
    for name in "cd":
        run(world, name, "mesh trust add --root b")
    lose(world, "d")
    run(world, "b", "mesh etcd signer replace")
    world.timers(*"bcd", seconds=7.0)
    recover_as_hinted(world, "d")
    assert len(the_cluster(world).members) == 2  # A learner that cannot start delays the restarts.
    assert_repaired(world, "bcd")


def test_a_new_root_and_a_learner_without_a_record_do_not_wait_for_each_other(tmp_path):
    """The new signer waits for the restarts, and the learner cannot start until it signs."""
    world = three_voters(tmp_path, has_key=False)
    world.join("d", world.invite("a"))
    world.sync("a")
    signer = world.net.nodes["a"]
    signer.effects.crash_on = lambda effect: effect.startswith("etcd answer add_learner")
    assert signer.dies(lambda: world.tend("a"))
    off(world, "a")
    world.timers(*"bcd", seconds=7.0)
    assert learners(world) == ["d"]
    vote_out(world, "a", "bcd")
    for name in "cd":
        run(world, name, "mesh trust add --root b")
    run(world, "b", "mesh etcd signer replace")
    assert_repaired(world, "bcd")
