"""Manual changes to the interface, its peers, the channel's port and keel's units.

The status reports each change until the next sync or `keel spec apply` repairs it.
"""

import pytest

from keel.errors import ProcFailed
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding import status_warnings
from keel.mesh.monitoring.observing.status import collect_all
from keel.mesh.reconcile import apply
from keel.types import Secret
from keel.unit_names import CHANNEL_SOCKET, SYNC_TIMER, SYNC_UNIT, TEND_TIMER
from tests.cases import cases
from tests.flow.network.peers_kit import device, hears
from tests.flow.world import World


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", mode="cloud")
    return world


def warnings(world, name):
    mesh, etcd = collect_all(State(world.host(name)))
    return list(status_warnings.warnings(world.spec(name), mesh, etcd, world.net.clock.now()))


def codes(world, name):
    return [one.code for one in warnings(world, name)]


def test_a_channel_whose_socket_failed_listens_again_after_the_next_pass(world):
    units = world.net.nodes["a"].units
    units.stop(CHANNEL_SOCKET)
    assert codes(world, "a") == ["channel-down"]
    world.sync("a")
    assert codes(world, "a") == []


@cases(
    "happen, expected",
    {
        "disabled": (lambda units: units.disable(SYNC_TIMER), "will not start at boot"),
        "stopped": (lambda units: units.stop(TEND_TIMER), "is not running"),
    },
)
def test_an_inactive_unit_is_reported_until_apply_repairs_it(happen, expected, world):
    """This happens after a purge and a new installation, and has no other symptom."""
    happen(world.net.nodes["a"].units)
    (told,) = warnings(world, "a")
    assert (told.code, expected in told.text) == ("unit-idle", True)
    apply.apply(world.host("a"))
    assert codes(world, "a") == []


def test_a_failed_sync_is_reported_until_the_next_sync_succeeds(world):
    """After a bug or on a read-only disk, the timer keeps running and hides the failure."""
    units = world.net.nodes["a"].units
    passes = units.on_start[SYNC_UNIT]
    units.on_start[SYNC_UNIT] = lambda: False
    units.start(SYNC_UNIT)
    assert [one.text for one in warnings(world, "a")] == [f"the unit {SYNC_UNIT} has failed"]
    units.on_start[SYNC_UNIT] = passes
    units.start(SYNC_UNIT)
    assert codes(world, "a") == []


def test_a_member_that_accepts_no_connection_is_not_blamed_and_doctor_is_named(world):
    world.net.shut.add("b")
    (told,) = warnings(world, "a")
    assert told.code == "member-suspect"
    assert told.remedy.startswith("packets from b arrive, but no connection to b opens")
    assert "`keel mesh doctor` on this node and on b" in told.remedy


def test_no_firewall_is_blamed_on_a_member_that_was_just_switched_off(world):
    """A packet from b arrived after the last check, but none arrived during the ping."""
    world.net.clock.sleep(20)
    world.net.cut("a", "b")
    (told,) = warnings(world, "a")
    assert told.code == "member-suspect"
    assert "the time of its last packet is unknown" in told.text
    assert told.remedy == "run `keel mesh status` again in 30 seconds"


def take_port(node):
    """Let another program use the channel's TCP port."""

    def taken():
        node.units.unit(CHANNEL_SOCKET).active = False
        raise ProcFailed(["systemctl", "start", CHANNEL_SOCKET], 1, "Job failed.")

    node.units.on_start[CHANNEL_SOCKET] = taken


def test_a_node_can_join_while_the_channels_port_is_in_use(world):
    c = world.node("c", mode="cloud")
    take_port(c)
    world.admit("c")
    assert "channel-down" in codes(world, "c")
    del c.units.on_start[CHANNEL_SOCKET]
    world.sync("c")
    assert codes(world, "c") == []


def test_a_sync_does_its_other_work_while_the_channels_port_is_in_use(world):
    node = world.net.nodes["a"]
    node.units.stop(CHANNEL_SOCKET)
    take_port(node)
    del device(world, "a").peers[device(world, "b").key]
    assert hears(world, "a")
    assert any(text.startswith(f"Failed to start {CHANNEL_SOCKET}: ") for text in node.console.said)
    assert codes(world, "a") == ["channel-down"]


@pytest.mark.parametrize(
    "changed",
    [{"address": None}, {"port": 4444}, {"private": Secret(b"x" * 32)}],
    ids=["no address", "another port", "another key"],
)
def test_a_changed_interface_is_reported_and_repaired(world, changed):
    vars(device(world, "a")).update(changed)
    assert codes(world, "a")[0] == "interface-changed"
    assert hears(world, "a")
    assert codes(world, "a") == []
