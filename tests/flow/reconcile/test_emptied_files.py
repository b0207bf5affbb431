"""Each state file is emptied in turn. The timers repair and report every file except the keys.

A damaged node is never treated as a new node, and no second cluster is ever created.
"""

import re
import shutil
from pathlib import Path

import pytest

from keel.mesh.etcdstate import files
from keel.mesh.node import set_aside, store
from keel.results.errors import StateCorrupt
from tests.fakes.etcd import UNIT
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours

PLACES = ("var/lib/keel", "var/lib/keel-etcd/marker.json", "etc/etcd/keel")
TOLD = {
    "var/lib/keel/mesh/genesis",
    "var/lib/keel/mesh/trust.json",
    "var/lib/keel/mesh/network.json",
    "var/lib/keel/mesh/roster/ID",
    "var/lib/keel/etcd/cluster.json",
    "var/lib/keel/etcd/intermediate/1/cert.pem",
    "var/lib/keel/etcd/leaf/1/member.pem",
    "var/lib/keel/etcd/lived",
    "var/lib/keel/etcd/record",
    "var/lib/keel/etcd/trust.pem",
    "var/lib/keel-etcd/marker.json",
}
"""These files must be reported as damaged. Other files are unused, or have a second copy."""


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """Three voters, and an open invite on the signer."""
    made = World(tmp_path_factory.mktemp("world"))
    made.cluster("abc")
    made.invite("a")
    made.timers()
    return made


def state_files(world, name):
    root = world.net.nodes[name].root
    found = [path for place in PLACES for path in (root / place, *(root / place).rglob("*"))]
    return sorted({path for path in found if path.is_file()})


def kind(root, path):
    """Return the file's relative path, with each random ID replaced by `ID`."""
    return re.sub(r"[0-9a-f]{32,64}", "ID", str(path.relative_to(root)))


@pytest.mark.parametrize("name", ["a", "c"])
def test_an_emptied_file_is_repaired_and_never_makes_a_new_node(world, name):
    node, before = world.net.nodes[name], world.loaded(name)
    seen, told = set(), set()
    for path in reversed(state_files(world, name)):  # leaves before their intermediate
        what = kind(node.root, path)
        if not path.exists() or path.suffix == ".key":
            continue  # an earlier repair may have deleted this file
        path.write_bytes(b"")
        node.units.stop(UNIT)
        node.units.start_without_effect(UNIT)
        world.timers()
        world.rest(*"abc")
        assert world.formed("abc"), what
        assert world.agree("abc"), what
        assert len(world.etcd.clusters) == 1
        now = world.loaded(name)
        assert (now.mesh, now.key, now.trust) == (before.mesh, before.key, before.trust)
        seen.add(what)
        told |= {kind(node.root, Path(lost)) for lost, _ in set_aside.list_damaged(node.host)}
        assert told <= seen
        shutil.rmtree(node.paths.damaged, ignore_errors=True)
    assert len(seen) >= 20
    assert told >= TOLD


@pytest.mark.parametrize(
    "name", ["mesh/signing.key", "mesh/wireguard.key", "etcd/roots/g1/root.key"]
)
def test_an_emptied_key_is_reported_and_never_replaced(world, name):
    path = world.net.nodes["a"].root / "var/lib/keel" / name
    held = path.read_bytes()
    path.write_bytes(b"")
    world.refused.clear()
    world.timers("a")
    errors = [error for who, error in world.refused if who == "a"]
    kept = files.load_failures(world.host("a")).entries
    assert str(path) in " ".join([*map(str, errors), *(one.text for one in kept)])
    assert not path.read_bytes()
    assert "backup" in StateCorrupt(path, "").remedy()
    path.write_bytes(held)
    world.rest(*"abc")
    assert world.formed("abc")
    assert store.load(world.host("a")) is not None
