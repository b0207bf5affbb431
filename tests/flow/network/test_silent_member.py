"""One member is silent: what a command waits for it, in seconds of the world's clock. Each silent
question costs its whole timeout, so no command asks twice what it could know from the first."""

from ipaddress import IPv4Address

import pytest

from keel.mesh.channel import catch_up
from keel.mesh.etcd.cluster import member_place, member_removal
from keel.mesh.etcdstate.state import State
from keel.mesh.lifecycle.removal_policy import Mode
from keel.mesh.monitoring import status
from keel.outcome import Result
from tests.cases import cases
from tests.fakes.etcd import UNIT
from tests.flow.arranged import arranged, given
from tests.flow.removing import finish, sign
from tests.flow.world import World

NAMES = "abcde"
PROBE, PING, TELL = 8.0, 10.0, 10.0


@given
@arranged
def world(scratch):
    """a is the signer; b admitted nobody; nothing comes from d since a moment after the last look
    at it."""
    made = World(scratch)
    made.cluster(NAMES)
    made.timers(seconds=20, rounds=2)
    for name in "abce":
        made.net.cut("d", name)
    made.kicks.clear()
    made.net.clock.sleep(50)
    return made


def look(world):
    return status.collect_all(State(world.host("a"), spec=world.spec("a")))


def sync_after_a_boot(world):
    """At another place, of which the others are told."""
    catch_up.mark_behind(world.host("b"))
    world.net.nodes["b"].move(IPv4Address("198.51.100.7"))
    return world.sync("b")


def recover_without_data(world):
    node = world.net.nodes["b"]
    node.units.stop(UNIT)
    node.files.remove(node.paths.etcd_data)
    return member_place.recover(node.host, world.spec("b"), world.loaded("b"))


@cases(
    "command, seconds",
    {
        "status": (look, PING),
        "sync": (lambda world: world.sync("a"), PING),
        "sync after a boot": (sync_after_a_boot, PING),
        "tend on the signer": (lambda world: world.tend("a"), PROBE),
        "tend": (lambda world: world.tend("b"), 0),
        "invite": (lambda world: world.make_invite("a"), 0),
        "remove it": (lambda world: world.remove("a", "d"), PROBE),
        "remove it as lost": (
            lambda world: world.remove("a", "d", Mode.LOST, typed="d"),
            PING + PROBE,
        ),
        "remove another": (lambda world: world.remove("a", "c"), PROBE + PING + TELL + PROBE),
        "block another": (lambda world: world.remove("b", "c"), PROBE + PING),
        "leave": (lambda world: world.leave("c"), PROBE + TELL),
        "recover": (recover_without_data, 2 * PROBE),
    },
)
def test_a_silent_member_is_waited_for_so_often(world, command, seconds):
    before = world.net.clock.monotonic()
    command(world)
    assert world.net.clock.monotonic() - before == pytest.approx(seconds, abs=0.9)


def test_of_two_that_were_removed_each_goes_by_what_the_members_say_then(world):
    world.etcd.lead("a")
    for name in "cd":
        sign(world, "a", name)
    before = world.net.clock.monotonic()
    found = member_removal.drop_removed_members(State(world.host("a"), world.loaded("a")))
    (cluster,) = world.etcd.births()
    assert (found.result, len(cluster.members)) == (Result.DONE, 3)
    assert world.net.clock.monotonic() == before  # nobody who is a member still is silent


def test_a_removal_that_waits_beside_another_names_its_own_member(world):
    """b's etcd keeps the quorum, but its keel cannot say so."""
    world.etcd.lead("a")
    world.host("b").paths.etcd_cluster.write_bytes(b"")
    for name in "cd":
        sign(world, "a", name)
    for name in "cd":
        assert finish(world, "a", name).waiting[0].what == f"the end of {name}'s place in etcd"
