"""How long each command waits for one member that does not respond, in simulated seconds.

Each request to that member takes a whole timeout, so a command must not repeat a request.
"""

from ipaddress import IPv4Address

import pytest

from keel.mesh.etcd.cluster import member_place, member_removal
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.observing import status
from keel.mesh.node import catch_up
from keel.results.outcome import Result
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
    """a is the signer and has invited all members, and c is etcd's leader. d was cut off just after
    the last check."""
    made = World(scratch)
    made.cluster(NAMES)
    made.etcd.lead("c")
    made.timers(seconds=20, rounds=2)
    for name in "abce":
        made.net.cut("d", name)
    made.kicks.clear()
    made.net.clock.sleep(50)
    return made


def collect_status(world):
    return status.collect_all(State(world.host("a"), spec=world.spec("a")))


def sync_after_a_boot(world):
    """b has a new address, which the sync sends to the other members."""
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
        "status": (collect_status, PING),
        "sync": (lambda world: world.sync("a"), PING),
        "sync after a boot": (sync_after_a_boot, PING),
        "tend on the signer": (lambda world: world.tend("a"), PROBE),
        "tend": (lambda world: world.tend("b"), 0),
        "invite": (lambda world: world.make_invite("a"), 0),
        "remove it": (lambda world: world.remove("a", "d"), PROBE),
        "remove another": (lambda world: world.remove("a", "c"), PROBE + PING + TELL + PROBE),
        # Two probes belong to the transfer of the leadership.
        "block another": (lambda world: world.remove("b", "c"), 3 * PROBE + PING),
        "leave": (lambda world: world.leave("c"), PING + PROBE + TELL),
        "recover": (recover_without_data, 2 * PROBE),
    },
)
def test_each_command_waits_a_fixed_time_for_a_silent_member(world, command, seconds):
    before = world.net.clock.monotonic()
    command(world)
    assert world.net.clock.monotonic() - before == pytest.approx(seconds, abs=0.9)


def test_two_removed_members_are_dropped_from_etcd_without_a_timeout(world):
    world.etcd.lead("a")
    for name in "cd":
        sign(world, "a", name)
    before = world.net.clock.monotonic()
    found = member_removal.drop_removed_members(State(world.host("a"), world.loaded("a")))
    (cluster,) = world.etcd.births()
    assert (found.result, len(cluster.members)) == (Result.DONE, 3)
    assert world.net.clock.monotonic() == before  # all remaining members respond


def test_each_of_two_waiting_removals_names_its_own_member(world):
    """The quorum depends on b's etcd, but keel on b cannot report the state of etcd."""
    world.etcd.lead("a")
    world.host("b").paths.etcd_cluster.write_bytes(b"")
    for name in "cd":
        sign(world, "a", name)
    for name in "cd":
        assert finish(world, "a", name).waiting[0].what == f"the removal of {name} from etcd"
