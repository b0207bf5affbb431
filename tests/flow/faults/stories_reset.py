"""Kill stories for a reset on the signer, and for a reset on another survivor."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from keel.cli.etcd import reset as cli_reset
from keel.mesh.etcdstate import Reset, Stage, files
from keel.values.types import LOCALHOST
from tests.fakes.etcd import Process
from tests.flow.arranged import arranged
from tests.flow.faults.kill import Story, tolerate
from tests.flow.growing import grow, three_with_a_past
from tests.flow.world import World

Arrange = Callable[[Path], World]


@arranged
def one_left(scratch: Path) -> World:
    """Only the signer is left of three voters."""
    world = three_with_a_past(scratch)
    world.etcd.write_logs()
    die(world, *"bc")
    return world


@arranged
def two_left(scratch: Path) -> World:
    """Two of four voters are left: the signer, and b, whose log is newer."""
    world = three_with_a_past(scratch)
    world.join("d", world.invite("a"))
    grow(world, *"abcd")
    world.etcd.write_logs(a=1)
    die(world, *"cd")
    return world


def die(world: World, *names: str) -> None:
    for name in names:
        world.net.nodes[name].power_off()
    world.kicks.clear()
    world.net.clock.sleep(20)


def reset(at: str, *dead: str, world: World) -> None:
    cli_reset.reset.run(world.host(at), dead=dead, dry_run=False)


def reset_again(at: str, *dead: str, world: World) -> None:
    """Repeat the command after the victim has caught up. It is refused if it had completed."""
    world.timers(*living(world))
    refused = tolerate(partial(reset, at, *dead, world=world))
    assert refused is None or getattr(refused, "rule", "") == "reset-has-leader", refused
    world.timers(*living(world), seconds=10.0, rounds=12)


def holds(world: World) -> None:
    """Check that the survivors serve one cluster with all keys, and that no other has a leader."""
    names = living(world)
    (cluster,) = {one.cluster.serial: one.cluster for one in led(world)}.values()
    assert len(cluster.voters()) == len(names)
    for name in names:
        host = world.host(name)
        assert files.load_cluster(host).stage is Stage.FORMED
        assert host.load(Reset, host.paths.etcd_reset) is None
        assert host.etcd_at(LOCALHOST).get(b"early") == b"kept"
        assert not files.load_failures(host).entries


def living(world: World) -> list[str]:
    return [name for name, node in world.net.nodes.items() if node.alive and joined(world, name)]


def joined(world: World, name: str) -> bool:
    return world.host(name).paths.genesis.exists()


def led(world: World) -> list[Process]:
    return [one for one in world.etcd.processes.values() if world.etcd.led(one)]


def story(arrange: Arrange, at: str, dead: str, victim: str, at_least: int) -> Story:
    return Story(
        arrange,
        lambda world: tolerate(partial(reset, at, *dead, world=world)),
        lambda world: reset_again(at, *dead, world=world),
        holds,
        victim,
        at_least,
    )


STORIES = {
    "reset, the signer alone": story(one_left, "a", "bc", "a", 80),
    "reset, the survivor": story(two_left, "b", "cd", "b", 80),
    "reset, the signer that is asked": story(two_left, "b", "cd", "a", 20),
}
