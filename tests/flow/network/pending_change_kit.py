"""Helpers that test_pending_change.py shares with other tests."""

from keel.mesh.reconcile import apply
from keel.results.outcome import Incomplete
from tests.flow.arranged import arranged
from tests.flow.world import World


def mesh_of(world, names, *, has_key=True):
    world.mesh(names, mode="cloud", has_key=has_key)
    world.timers(seconds=1)


@arranged
def three_members(scratch, *, has_key=True):
    made = World(scratch)
    mesh_of(made, "abc", has_key=has_key)
    return made


def edit(world, name, old, new):
    spec = world.net.nodes[name].paths.spec
    assert old in spec.read_text()
    spec.write_text(spec.read_text().replace(old, new))


def seen(world, name):
    """Return the port, the MTU and the peers of the node's interface."""
    (device,) = world.net.nodes[name].wireguard.devices.values()
    return device.port, device.mtu, world.peers(name)


def over_ssh(world, name, *far_ends):
    world.net.nodes[name].machine.sessions = far_ends


def open_removal(world):
    """Remove b on a, in an SSH session from b, so that only the operator can confirm."""
    over_ssh(world, "a", world.loaded("b").address)
    assert isinstance(world.remove("a", "b"), Incomplete)


def open_reset(world):
    over_ssh(world, "a", world.loaded("b").address)
    edit(world, "a", "port: 51820", "port: 51999, mtu: 1300")
    assert apply.apply(world.host("a")).value.waiting is not None


def settled_and_dead(world):
    """Kill a confirmation just before its last step, which deletes window.json."""
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.endswith("unlink var/lib/keel/mesh/window.json")
    assert node.dies(lambda: world.confirm("a"))
    node.new_life()
