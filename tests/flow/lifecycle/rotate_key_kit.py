"""Helpers for the tests of `keel mesh rotate-key`."""

import base64

from keel.mesh.lifecycle import rekey
from keel.mesh.membership.key_pairs import wg_pair
from keel.values.types import Secret
from tests.flow.arranged import arranged
from tests.flow.world import World

ROSTER = "/v1/roster"


@arranged
def mesh_of(scratch, names, behind_nat=""):
    """Members without etcd, which a has invited. x is a machine outside the mesh."""
    world = World(scratch)
    for name in names:
        world.node(name, mode="cloud", behind_nat=name in behind_nat)
    world.mesh(names, spare="x", mode="cloud")
    world.timers(*names, seconds=1)
    return world


@arranged
def relayed_by_a(scratch):
    """b and c are behind NATs with random ports, and reach each other through a."""
    world = World(scratch)
    for name in "abc":
        world.node(name, mode="cloud", nat=None if name == "a" else "random")
    world.mesh("abc", mode="cloud")
    world.timers(seconds=1)
    world.find_paths(seconds=60)
    assert reaches(world, "b", "c")
    return world


def two(scratch):
    return mesh_of(scratch, "ab")


def three(scratch):
    return mesh_of(scratch, "abc")


def rotate(world, name):
    return rekey.rotate(world.host(name), world.spec(name))


def key_of(world, name):
    """Return the public key of the node's interface."""
    return world.net.nodes[name].wireguard.devices["keel0"].key


def is_open(world, name):
    return world.loaded(name).key_rotation is not None


def reaches(world, name, other):
    return world.net.connected(world.net.nodes[name], world.loaded(other).address)


def when(world, name, happens, then):
    """Call `then` once, just before the node's first effect for which `happens` is true."""
    node = world.net.nodes[name]

    def watch(text):
        if happens(text):
            node.effects.crash_on = None
            then()
        return False

    node.effects.crash_on = watch


def has_stored_key(world, name):
    return lambda _: world.host(name).paths.next_wireguard_key.exists()


def starts_push(world, name):
    return lambda text: text.startswith("post ") and world.loaded(name).uses_next_key


def ends_push(world, name):
    progress = world.host(name).paths.rekey_progress
    return lambda text: text.startswith("wg raise") and progress.exists()


def kill(world, name, point):
    """Kill the command at this point. The sync that the command has started does not run."""
    node = world.net.nodes[name]
    node.effects.crash_on = point(world, name)
    assert node.dies(lambda: rotate(world, name))
    node.new_life()
    world.kicks.clear()


def assert_rotated(world, name, old, members):
    """Check that all members use one new key, and that no file has the old private key."""
    node = world.loaded(name)
    new = node.identity.wireguard.public
    assert new != old
    assert key_of(world, name) == new
    assert node.key_rotation is None
    assert node.me.self_record.next_wireguard is None
    for other in members:
        assert world.member(other, name).wireguard == new
        assert reaches(world, name, other)
    assert old not in stored_keys(world, name)


def stored_keys(world, name):
    """Return the public keys of all key files on the node's disk, including temporary files."""
    host = world.host(name)
    files = (path for path in host.paths.root.rglob("*wireguard*.key*") if path.stat().st_size)
    return {wg_pair(Secret(base64.b64decode(path.read_bytes()))).public for path in files}
