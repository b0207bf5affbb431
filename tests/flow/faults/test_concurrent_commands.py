"""Two commands at the same time, on the same node or on different nodes.

The second command runs completely at one of the first command's effects. A refusal must have a
summary and a remedy, and a timer's pass must never cause one. After the refused commands are
repeated, the mesh and the cluster must be consistent.
"""

import random
import shutil
from collections.abc import Callable

import pytest

from keel.mesh.etcd.cluster import member_place
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcdstate import files
from keel.mesh.monitoring.alerting import notify
from keel.mesh.node import store
from keel.mesh.reconcile import apply
from keel.results.errors import KeelError, Refused
from tests.fakes.etcd import UNIT
from tests.flow.arranged import arranged
from tests.flow.faults.kill import forked, tolerate
from tests.flow.growing import joined, learners, three_voters, voters
from tests.flow.world import World

Command = Callable[[World], object]


@arranged
def whole(scratch):
    """Three voters; d and e hold tokens of a and of b."""
    world = three_voters(scratch)
    world.tokens = {"d": world.invite("a"), "e": world.invite("b")}
    return world


@arranged
def with_lost_data(scratch, name="c"):
    """Like `whole`, but one voter has lost its etcd data."""
    world = whole(scratch)
    node = world.net.nodes[name]
    node.units.stop(UNIT)
    node.files.remove(node.paths.etcd_data)
    world.net.clock.sleep(20)
    return world


def signer_without_data(scratch):
    return with_lost_data(scratch, "a")


def recover(name):
    return lambda world: member_place.recover(
        world.host(name), world.spec(name), world.loaded(name)
    )


COMMANDS: dict[str, Command] = {
    "a: form": lambda world: world.form("a"),
    "a: recover": recover("a"),
    "c: recover": recover("c"),
    "a: remove c": lambda world: world.remove("a", "c"),
    "a: remove b": lambda world: world.remove("a", "b"),
    "c: leave": lambda world: world.leave("c"),
    "a: apply": lambda world: apply.apply(world.host("a")),
    "c: apply": lambda world: apply.apply(world.host("c")),
    "a: confirm": lambda world: world.confirm("a"),
    "a: undo": lambda world: world.undo("a"),
    "a: invite": lambda world: world.make_invite("a"),
    "d: join": lambda world: world.join("d", world.tokens["d"]),
    "e: join": lambda world: world.join("e", world.tokens["e"]),
    "a: tend": lambda world: world.tend("a"),
    "c: tend": lambda world: world.tend("c"),
    "d: tend": lambda world: world.tend("d"),
    "a: sync": lambda world: world.sync("a"),
    "d: sync": lambda world: world.sync("d"),
    "a: up": lambda world: world.up("a"),
    "a: alert": lambda world: notify.deliver(world.host("a"), world.spec("a")),
    "c: env": lambda world: local_status.etcdctl_environment(world.host("c")),
}
FIRST = ("a: form", "a: remove c", "c: leave", "d: join", "a: tend", "a: sync")
FIRST_AFTER_LOSS = ("c: recover", "a: tend", "c: tend")
SOME = (
    (whole, "d: join", "e: join"),
    (whole, "a: remove c", "c: leave"),
    (whole, "a: remove c", "a: remove b"),
    (with_lost_data, "c: recover", "a: remove c"),
    (with_lost_data, "c: recover", "d: join"),
)
TIMERS = frozenset({"a: tend", "c: tend", "d: tend", "a: sync", "d: sync", "a: up", "a: alert"})
"""These run automatically beside any command, so they must not cause a refusal."""


def run(world, command):
    """Run a command and return its error, if any. An error must have a summary and a remedy."""
    error = tolerate(lambda: COMMANDS[command](world))
    if error is not None:
        assert error.summary()
        assert error.remedy()
    return error


def at_once(world, first, second, effect):
    """Run `second` just before an effect of `first`, repeat what failed, and run the timers."""
    node = world.net.nodes[first[0]]
    node.new_life()
    refused: dict[str, KeelError | None] = {}

    def meanwhile(_):
        if len(node.effects.done) == effect and second not in refused:
            refused[second] = None
            done = list(node.effects.done)
            refused[second] = run(world, second)
            node.effects.done[:] = done
        return False

    node.effects.crash_on = meanwhile
    failed = run(world, first)
    node.effects.crash_on = None
    assert second in refused, "that effect did not come"
    assert not (second in TIMERS and isinstance(failed, Refused)), failed
    world.settle()
    for command, error in ((first, failed), (second, refused[second])):
        if error is not None:
            run(world, command)
            world.settle()
    world.timers(seconds=10.0, rounds=9)


def holds(world):
    """Check that there is one cluster and one list of members, and that no work is left."""
    assert len(world.etcd.births()) == 1
    here = [name for name in joined(world) if world.loaded(name).address in _known(world)]
    views = {frozenset(m.display for m in world.loaded(name).view.members) for name in here}
    assert views == {frozenset(here)}
    for name in here:
        assert store.load_pending_change(world.host(name)) is None
    if all(name in world.etcd.processes for name in here):
        assert voters(world) == "".join(sorted(here))
        assert learners(world) == []
        for name in here:
            assert files.load_failures(world.host(name)).entries == ()


def _known(world):
    return {member.address for member in world.loaded("a").view.members}


def effects_of(world, command):
    """Return the numbers of the command's effects, except for fsyncs."""
    node = world.net.nodes[command[0]]
    node.new_life()
    run(world, command)
    return [n for n, text in enumerate(node.effects.done) if not text.startswith("disk sync")]


def everywhere(arrange, first, second, scratch, sample):
    """Test `sample` of the first command's effects, each from the same initial state."""
    world = arrange(scratch / "disks")
    shutil.copytree(scratch / "disks", scratch / "pristine", symlinks=True)
    places = forked(lambda: effects_of(world, first))
    chosen = random.Random(f"{first} {second}").sample(places, min(sample, len(places)))
    for effect in chosen:
        shutil.rmtree(scratch / "disks")
        shutil.copytree(scratch / "pristine", scratch / "disks", symlinks=True)
        try:
            forked(lambda at=effect: (at_once(world, first, second, at), holds(world))[0])
        except AssertionError as error:
            raise AssertionError(f"{second} at effect {effect} of {first}: {error}") from error


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arrange", "first", "second"), SOME, ids=[f"{one}, {two}" for _, one, two in SOME]
)
def test_selected_pairs_of_concurrent_commands_leave_a_consistent_mesh(
    tmp_path, arrange, first, second
):
    everywhere(arrange, first, second, tmp_path, 2)


@pytest.mark.long
@pytest.mark.parametrize("second", COMMANDS)
@pytest.mark.parametrize(
    ("arrange", "first"),
    [
        *((whole, one) for one in FIRST),
        *((with_lost_data, one) for one in FIRST_AFTER_LOSS),
        (signer_without_data, "a: recover"),
    ],
    ids=[*FIRST, *(f"data lost, {one}" for one in FIRST_AFTER_LOSS), "data lost, a: recover"],
)
def test_all_pairs_of_concurrent_commands_leave_a_consistent_mesh(tmp_path, arrange, first, second):
    everywhere(arrange, first, second, tmp_path, 3)
