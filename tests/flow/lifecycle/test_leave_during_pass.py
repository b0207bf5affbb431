"""A leave that starts during a sync or a tend on the same node, before each effect of that pass.

When both have finished, the node must be in no mesh.
"""

import pytest

from keel.mesh.node import store
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import KeelError, LockHeld
from tests.flow.arranged import arranged
from tests.flow.growing import voters
from tests.flow.world import World


@arranged
def stopped(tmp_path):
    """Three voters. etcd on c is stopped, so the next tend installs its files and starts it."""
    world = World(tmp_path)
    world.cluster("abc")
    host = world.host("c")
    host.units.stop(ETCD_UNIT)
    for name in host.files.names(host.paths.etcd_config):
        host.files.remove(host.paths.etcd_config / name)
    return world


def tend(world):
    return world.tend("c")


def sync(world):
    return world.sync("c")


def effects_of(world, run):
    effects = world.net.nodes["c"].effects
    before = len(effects.done)
    run(world)
    return effects.done[before:]


def leave(world):
    """Run leave on c, and return whether the command got the locks and finished."""
    try:
        world.leave("c")
    except LockHeld:
        return False
    return True


def meet(world, number, run):
    """Run the pass, with a leave just before the effect of that number. Return that effect."""
    effects = world.net.nodes["c"].effects
    seen: list[str] = []
    came: list[bool] = []

    def at(text):
        seen.append(text)
        if len(seen) == number + 1 and not came:
            came.append(False)
            came.append(leave(world))
        return False

    effects.crash_on = at
    try:
        run(world)
    except KeelError:
        assert came[-1:] == [True]  # the pass may fail only because the node has left
    finally:
        effects.crash_on = None
    if came[-1:] == [False]:
        world.leave("c")
    return seen[number]


def left_behind(world):
    """Return the files, services and interfaces that the leave should have removed."""
    host, node = world.host("c"), world.net.nodes["c"]
    found = [
        str(path.relative_to(node.root))
        for place in (
            host.paths.mesh,
            host.paths.etcd,
            host.paths.etcd_config,
            host.paths.etcd_data,
        )
        for path in sorted(place.rglob("*"))
        if path.is_file()
    ]
    if store.load(host) is not None:
        found.append("a mesh")
    if node.units.unit(ETCD_UNIT).active:
        found.append("etcd")
    return [*found, *node.wireguard.devices]


@pytest.mark.simulated_hours
@pytest.mark.parametrize("run", [tend, sync])
def test_a_pass_that_runs_during_a_leave_leaves_no_state_behind(tmp_path, run):
    count = len(effects_of(stopped(tmp_path / "clean"), run))
    assert count > 5
    wrong = {}
    for number in range(count):
        world = stopped(tmp_path / str(number))
        before = meet(world, number, run)
        if found := left_behind(world):
            wrong[f"{number} {before}"] = found
    assert wrong == {}


def test_the_last_voter_keeps_its_quorum_after_a_removal_during_a_leave(tmp_path):
    """b is removed after c's checks, which leaves two voters.

    c must then leave etcd's member list while its etcd is running. Otherwise a loses the quorum.
    """
    world = World(tmp_path)
    world.cluster("abc")
    world.timers()
    removed: list[object] = []

    def at(text):
        if text == "lock tend.lock" and not removed:
            removed.append(None)
            world.remove("a", "b")
        return False

    world.net.nodes["c"].effects.crash_on = at
    world.leave("c")
    assert removed
    assert voters(world) == "a"
    assert "a" in world.etcd.processes
