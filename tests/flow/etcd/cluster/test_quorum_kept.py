"""No hint, and no command without --end-cluster, ends a cluster whose disks are healthy."""

import re
from functools import partial

import pytest

from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.lifecycle import leave, remove
from keel.results.errors import Refused
from keel.results.outcome import Incomplete
from keel.values.types import LOCALHOST
from tests.fakes.etcd import UNIT
from tests.flow.commands import typed
from tests.flow.growing import four_voters, grow, off, three_voters, voters
from tests.flow.lifecycle.join_refusals_kit import disk
from tests.raises import raises

COMMAND = re.compile("`keel ([^`]+)`")
TOO_FEW = "The quorum is 3 of 4 voters, and only a, b would remain"


@pytest.fixture
def two_off(tmp_path):
    """c and d, two of four voters, are offline. The cluster has the key `early`."""
    world = four_voters(tmp_path)
    for name in "cd":
        off(world, name)
    return world


def serves(world, *names):
    """Assert that each member has the key `early`, and accepts a write."""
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
    """Remove the member on a with the override, and confirm the network change if keel asks."""
    if isinstance(world.remove("a", name, typed=name, consent=consent), Incomplete):
        world.confirm("a")
    world.settle()


@pytest.mark.simulated_hours
def test_following_the_hint_of_a_refused_removal_keeps_the_whole_cluster(two_off):
    before = disk(two_off.net.nodes["a"])
    for name in "cd":
        status, _, err = typed(two_off, "a", f"mesh remove {name}")
        assert status == 3
        assert "start the voters that `keel mesh status` shows as down" in err[-1]
        for advised in COMMAND.findall(err[-1]):
            if "--key FILE" not in advised:  # That command is only for members that are lost.
                assert typed(two_off, "a", advised)[0] == 0
    assert disk(two_off.net.nodes["a"]) == before
    on_again(two_off, *"cd")
    assert voters(two_off) == "abcd"
    assert serves(two_off, *"abcd")


@pytest.mark.simulated_hours
def test_with_two_of_four_voters_offline_only_one_can_be_removed(two_off):
    go(two_off, "c", Override(without_quorum=True))
    lines = two_off.net.nodes["a"].console.said
    assert (
        "warning: without c, etcd has no quorum and cannot change its member list until 3 of these"
        " voters are running: a, b, d"
    ) in lines
    for consent in (None, Override(without_quorum=True), Override(one_voter=True)):
        with raises(Refused, "removal-ends-cluster") as refused:
            two_off.remove("a", "d", typed="d", consent=consent)
        assert TOO_FEW in refused.value.summary()
    on_again(two_off, *"cd")
    assert set(voters(two_off)) == {"a", "b", "d"}
    assert serves(two_off, "a", "b", "d")


@pytest.mark.simulated_hours
def test_removals_on_both_sides_of_a_partition_do_not_end_the_cluster(tmp_path):
    """a and b may each remove one of the four voters, but the cluster cannot lose two."""
    world = three_voters(tmp_path)
    world.join("d", world.invite("b"))
    grow(world, *"abcd")
    plan = partial(world.plan, "b", remove.remove, "d")
    world.net.partition("ab", "cd")
    world.net.clock.sleep(60)
    assert plan(consent=Override(without_quorum=True))
    world.net.heal()
    world.net.partition("ad", "bc")
    world.net.clock.sleep(60)
    with raises(Refused, "removal-beside-another") as refused:
        plan(consent=Override(without_quorum=True))
    assert "a is unreachable, and could remove" in refused.value.summary()
    assert plan(consent=Override(without_quorum=True, end_cluster=True))
    go(world, "c", Override(without_quorum=True))
    world.net.heal()
    on_again(world)
    assert voters(world) == "abd"
    assert serves(world, *"abd")


def test_survivors_without_a_running_etcd_check_the_quorum_by_the_cluster_record(two_off):
    """An etcd that starts without a leader does not respond, so only the cluster record is known.

    The record of a cluster that has grown does not distinguish a learner from a voter.
    """
    for name in "ab":
        two_off.net.nodes[name].units.stop(UNIT)
    go(two_off, "c", Override(without_quorum=True))
    with raises(Refused, "removal-ends-cluster") as refused:
        two_off.remove("a", "d", typed="d", consent=Override(without_quorum=True))
    assert TOO_FEW in refused.value.summary()
    go(two_off, "d", Override(end_cluster=True))
    (told,) = [one for one in two_off.net.nodes["a"].console.said if "ends the etcd" in one]
    assert told.startswith(
        "warning: removing d ends the etcd cluster of a, b, c, d, which can never"
    )


def test_a_voter_cannot_leave_if_the_remaining_voters_are_no_quorum(two_off):
    """After c is removed, etcd still lists four voters. Without b, only a and d would remain."""
    go(two_off, "c", Override(without_quorum=True))
    host, spec = two_off.host("b"), two_off.spec("b")
    for consent in (None, Override(without_quorum=True)):
        with raises(Refused, "removal-ends-cluster"):
            leave.leave(host, spec, typed="b", consent=consent)
    leave.leave(host, spec, typed="b", consent=Override(end_cluster=True))


def test_the_quorum_is_also_checked_for_a_voter_whose_mode_was_changed(tmp_path):
    world = three_voters(tmp_path)
    path = world.net.nodes["b"].paths.spec
    path.write_text(path.read_text().replace("cloud_advanced", "cloud"))
    world.sync("b")
    off(world, "c")
    with raises(Refused, "removal-no-quorum"):
        world.remove("a", "b")
