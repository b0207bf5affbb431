"""What somebody does to the interface, its peers and the channel's port by hand: the next pass puts
it right, and status says what is wrong until then.
"""

import pytest

from keel.errors import ProcFailed
from keel.mesh.monitoring.status import collect
from keel.mesh.monitoring.status_warnings import mesh_warnings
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
    seen = collect(world.host(name), world.spec(name))
    return mesh_warnings(world.spec(name), seen, world.net.clock.now())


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
        "disabled": (lambda units: units.disable(SYNC_TIMER), "no boot starts it"),
        "stopped": (lambda units: units.stop(TEND_TIMER), "does not run"),
    },
)
def test_a_unit_that_does_not_do_its_work_is_named_and_apply_mends_it(happen, expected, world):
    """As after a purge and a new installation, when all else looks well."""
    happen(world.net.nodes["a"].units)
    (told,) = warnings(world, "a")
    assert (told.code, expected in told.text) == ("unit-idle", True)
    apply.apply(world.host("a"))
    assert codes(world, "a") == []


def test_a_pass_that_fails_is_named_until_the_next_goes_through(world):
    """A bug, or a disk where nothing can be written: the timer goes on, and nobody would know."""
    units = world.net.nodes["a"].units
    passes = units.on_start[SYNC_UNIT]
    units.on_start[SYNC_UNIT] = lambda: False
    units.start(SYNC_UNIT)
    assert [one.text for one in warnings(world, "a")] == [f"{SYNC_UNIT}, which keel needs, failed"]
    units.on_start[SYNC_UNIT] = passes
    units.start(SYNC_UNIT)
    assert codes(world, "a") == []


def test_a_member_whose_firewall_drops_what_comes_in_is_named_with_the_cure(world):
    world.net.shut.add("b")
    (told,) = warnings(world, "a")
    assert (told.code, "on b drops" in told.remedy) == ("member-suspect", True)


def test_no_firewall_is_blamed_on_a_member_that_was_just_switched_off(world):
    """Something came from it after the last look, and nothing while it was asked."""
    world.net.clock.sleep(20)
    world.net.cut("a", "b")
    (told,) = warnings(world, "a")
    assert (told.code, "though something was received" in told.text) == ("member-suspect", True)
    assert told.remedy == "look again in half a minute: `keel mesh status`"


def take_port(node):
    """Another program has the channel's."""

    def taken():
        node.units.unit(CHANNEL_SOCKET).active = False
        raise ProcFailed(["systemctl", "start", CHANNEL_SOCKET], 1, "Job failed.")

    node.units.on_start[CHANNEL_SOCKET] = taken


def test_a_channel_whose_port_is_taken_keeps_nobody_from_joining(world):
    c = world.node("c", mode="cloud")
    take_port(c)
    world.admit("c")
    assert "channel-down" in codes(world, "c")
    del c.units.on_start[CHANNEL_SOCKET]
    world.sync("c")
    assert codes(world, "c") == []


def test_a_channel_whose_port_is_taken_keeps_the_pass_from_nothing_else(world):
    node = world.net.nodes["a"]
    node.units.stop(CHANNEL_SOCKET)
    take_port(node)
    del device(world, "a").peers[device(world, "b").key]
    assert hears(world, "a")
    assert any(text.startswith("the channel does not listen: ") for text in node.console.said)
    assert codes(world, "a") == ["channel-down"]


@pytest.mark.parametrize(
    "changed",
    [{"address": None}, {"port": 4444}, {"private": Secret(b"x" * 32)}],
    ids=["no address", "another port", "another key"],
)
def test_an_interface_that_was_changed_is_named_and_put_right(world, changed):
    vars(device(world, "a")).update(changed)
    assert codes(world, "a")[0] == "interface-changed"
    assert hears(world, "a")
    assert codes(world, "a") == []
