"""Nothing that keel advises, and nothing that it does without the strongest word, ends a cluster
whose disks are healthy."""

import re
from functools import partial

import pytest

from keel.errors import Refused
from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.lifecycle import leave, remove
from keel.mesh.lifecycle.removal_policy import Mode
from keel.outcome import Incomplete
from keel.types import LOCALHOST
from tests.fakes.etcd import UNIT
from tests.flow.commands import typed
from tests.flow.growing import four_voters, grow, off, three_voters, voters
from tests.flow.lifecycle.join_refusals_kit import disk
from tests.raises import raises

COMMAND = re.compile("`keel ([^`]+)`")


@pytest.fixture
def two_off(tmp_path):
    """Of four voters; `early` was written before."""
    world = four_voters(tmp_path)
    for name in "cd":
        off(world, name)
    return world


def serves(world, *names):
    """Whether each has what was written before, and takes a write."""
    for name in names:
        etcd = world.host(name).etcd_at(LOCALHOST)
        assert etcd.get(b"early") == b"kept"
        etcd.put(b"late", name.encode())
    return True


def on_again(world, *names):
    for name in names:
        world.boot(name)
    world.settle()
    world.net.clock.sleep(30)
    world.timers(rounds=3)


def go(world, name, consent):
    """As an operator who consents, and confirms the window when that is his to do."""
    if isinstance(world.remove("a", name, typed=name, consent=consent), Incomplete):
        world.confirm("a")
    world.settle()


@pytest.mark.lives
def test_who_does_as_keel_says_has_the_whole_cluster_back(two_off):
    before = disk(two_off.net.nodes["a"])
    for name in "cd":
        status, _, err = typed(two_off, "a", f"mesh remove {name}")
        assert status == 3
        assert "bring the voters back" in err[-1]
        for advised in COMMAND.findall(err[-1]):
            assert typed(two_off, "a", advised)[0] == 0
    assert disk(two_off.net.nodes["a"]) == before
    on_again(two_off, *"cd")
    assert voters(two_off) == "abcd"
    assert serves(two_off, *"abcd")


@pytest.mark.lives
def test_of_four_with_two_off_only_one_goes_without_a_quorum(two_off):
    go(two_off, "c", Override(without_quorum=True))
    lines = two_off.net.nodes["a"].console.said
    assert "etcd serves again, and takes it out, once 3 of these are up: a, b, d" in lines
    for consent in (None, Override(without_quorum=True), Override(one_voter=True)):
        with raises(Refused, "removal-ends-cluster") as refused:
            two_off.remove("a", "d", typed="d", consent=consent)
        assert "a, b would be left of 4 voters, and 3 have to agree" in refused.value.summary()
    on_again(two_off, *"cd")
    assert set(voters(two_off)) == {"a", "b", "d"}
    assert serves(two_off, "a", "b", "d")


@pytest.mark.lives
def test_two_that_cannot_hear_each_other_do_not_end_it_together(tmp_path):
    """Of four voters each could remove one by right, and no two may go."""
    world = three_voters(tmp_path)
    world.join("d", world.invite("b"))
    grow(world, *"abcd")
    plan = partial(world.plan, "b", remove.remove, "d", Mode.PLAIN)
    world.net.partition("ab", "cd")
    world.net.clock.sleep(60)
    assert plan(consent=Override(without_quorum=True))
    world.net.heal()
    world.net.partition("ad", "bc")
    world.net.clock.sleep(60)
    with raises(Refused, "removal-beside-another") as refused:
        plan(consent=Override(without_quorum=True))
    assert "a cannot be asked, and may remove" in refused.value.summary()
    assert plan(consent=Override(without_quorum=True, end_cluster=True))
    go(world, "c", Override(without_quorum=True))
    world.net.heal()
    on_again(world)
    assert voters(world) == "abd"
    assert serves(world, *"abd")


def test_survivors_that_were_started_again_judge_by_the_record(two_off):
    """Without a leader such an etcd answers nothing, and the record of a cluster that grew does not
    tell a learner from a voter."""
    for name in "ab":
        two_off.net.nodes[name].units.stop(UNIT)
    go(two_off, "c", Override(without_quorum=True))
    with raises(Refused, "removal-ends-cluster") as refused:
        two_off.remove("a", "d", typed="d", consent=Override(without_quorum=True))
    assert "a, b would be left of 4 voters, and 3 have to agree" in refused.value.summary()
    go(two_off, "d", Override(end_cluster=True))
    (told,) = [one for one in two_off.net.nodes["a"].console.said if "this ends" in one]
    assert told.startswith("this ends the etcd cluster of a, b, c, d: it never")


def test_a_voter_does_not_leave_two_others_that_are_no_quorum(two_off):
    """b may go while d can come back; a then is alone with it."""
    go(two_off, "c", Override(without_quorum=True))
    host, spec = two_off.host("b"), two_off.spec("b")
    for consent in (None, Override(without_quorum=True)):
        with raises(Refused, "removal-ends-cluster"):
            leave.leave(host, spec, typed="b", consent=consent)
    leave.leave(host, spec, typed="b", consent=Override(end_cluster=True))


def test_a_voter_whose_mode_was_taken_back_passes_the_gates_as_well(tmp_path):
    world = three_voters(tmp_path)
    path = world.net.nodes["b"].paths.spec
    path.write_text(path.read_text().replace("cloud_advanced", "cloud"))
    world.sync("b")
    off(world, "c")
    with raises(Refused, "removal-no-quorum"):
        world.remove("a", "b")
