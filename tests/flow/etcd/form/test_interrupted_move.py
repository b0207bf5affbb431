"""`keel mesh etcd form` is killed while it moves aside a root that lost to another node's root."""

import pytest

from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.results.errors import Refused
from tests.flow.arranged import arranged, given
from tests.flow.etcd.form.form_kit import mesh_without_root
from tests.flow.world import World
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours


@given
@arranged
def world(scratch):
    """a went offline right after it created its root. b then formed the cluster with c and d."""
    made = World(scratch)
    mesh_without_root(made, "abcd")
    for name in "acd":
        made.trust(name, "b")
    node = made.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith("start keel-mesh-sync")
    assert node.dies(lambda: made.form("a"))
    node.power_off()
    made.net.clock.sleep(700)
    made.form("b", "a")
    made.rest(*"bcd")
    made.boot("a")
    made.kicks.clear()
    return made


@pytest.mark.parametrize("timers_run", [False, True])
@pytest.mark.parametrize("next_file", ["holder", "roots"])
def test_the_next_run_finishes_the_move(world, next_file, timers_run):
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: f"rename var/lib/keel/etcd/{next_file} " in text
    assert node.dies(lambda: world.form("a"))
    node.new_life()
    if timers_run:
        world.timers()
    with raises(Refused, "form-lost"):
        world.form("a")
    assert State(world.host("a")).authority is None
    world.timers(seconds=30, rounds=2)
    assert signer_of(State(world.host("a"))) == world.loaded("b").key
    assert files.load_intermediate(world.host("a")) is not None
