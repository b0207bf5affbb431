"""A machine that joins under a former member's name is a new member, and inherits nothing."""

import shutil

import pytest

from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.results.errors import Refused
from tests.flow.faults.stories_removal import remove
from tests.flow.growing import four_voters, grow, learners, off, the_cluster, three_voters
from tests.flow.world import SPEC
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours


def spec(world, name, called):
    text = SPEC.format(mode="cloud_advanced", name=called)
    world.net.nodes[name].paths.spec.write_text(text)


def reinstall(world, name):
    """Delete all state of keel and etcd from the machine."""
    node = world.net.nodes[name]
    off(world, name)
    for place in node.root.iterdir():
        shutil.rmtree(place)
    for shipped in ("etc/keel", "var/lib/keel"):
        (node.root / shipped).mkdir(parents=True)
    for unit in node.units.units.values():
        unit.enabled = unit.masked = False
    spec(world, name, name)
    node.power_on()


def listed(world):
    """Remove c from the mesh while etcd has no quorum, so that etcd still lists c."""
    off(world, "b")
    world.remove("a", "c", typed="c", consent=Override(without_quorum=True))
    world.confirm("a")
    world.settle()
    world.timers("a")


def unheard(world):
    """Remove c, and run no sync or tend afterwards."""
    world.remove("a", "c")


@pytest.mark.parametrize("gone", [remove, unheard, listed])
def test_a_removed_voter_joins_again_as_a_new_member(tmp_path, gone):
    world = three_voters(tmp_path)
    old = world.loaded("c").address
    gone(world)
    reinstall(world, "c")
    world.admit("c")
    world.timers("a", "c", rounds=3)
    if not world.net.nodes["b"].alive:
        assert learners(world) == []  # without a quorum, the new c cannot be added
        world.boot("b")
    grow(world, *"abc")
    world.timers()
    assert world.loaded("c").address != old
    urls = {one.peer_url for one in the_cluster(world).members.values()}
    assert not any(old.compressed in url for url in urls)
    assert world.formed("abc")
    assert world.agree("abc")


def test_an_offline_member_learns_of_both_the_removal_and_the_new_join(tmp_path):
    world = four_voters(tmp_path)
    off(world, "d")
    world.remove("a", "c", typed="c", consent=Override(without_quorum=True))
    world.settle()
    reinstall(world, "c")
    world.admit("c", "b")
    world.timers(*"abc", rounds=3)
    world.boot("d")
    grow(world, *"abcd")
    world.timers()
    names = sorted(member.display for member in world.loaded("d").view.members)
    assert names == ["a", "b", "c", "d"]
    assert world.agree("abcd")


def test_a_removed_member_stays_out_when_another_machine_takes_its_name(tmp_path):
    world = three_voters(tmp_path)
    remove(world)
    spec(world, "d", "c")
    world.admit("d")
    grow(world, "a", "b", "d")
    world.timers(rounds=2)
    old, new = world.loaded("c"), world.loaded("d")
    for name in ("a", "b", "d"):
        view = world.loaded(name).view
        assert old.key in view.removed
        assert [one.key for one in view.members if one.display == "c"] == [new.key]
        assert old.address not in world.peers(name)
    assert world.formed(["a", "b", "d"])


def test_a_reinstalled_member_must_be_removed_before_it_joins_again(tmp_path):
    world = three_voters(tmp_path)
    reinstall(world, "c")
    with raises(Refused, "join-name") as refused:
        world.admit("c")
    assert "`keel mesh replace c --key FILE`" in refused.value.remedy()
    world.remove("a", "c")
    world.settle()
    world.admit("c")
    grow(world, *"abc")
    world.timers()
    assert world.agree("abc")
