"""Kill stories for a root rotation, for its rollback, and for `replace-ca-now`."""

from collections.abc import Callable
from functools import partial

from keel.mesh.etcd.rotation import signer
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.mesh.node.store import Node
from keel.ports import Host
from tests.flow.faults.kill import Story, tolerate
from tests.flow.faults.stories_removal import three_voters
from tests.flow.held import failed
from tests.flow.world import World

PASSES = 40
Type = Callable[[Host, Node], object]
"""A command that the operator runs on the signer."""


def rotate(world: World) -> None:
    """Run the timers, and each command when it is due, until the rotation ends or a node dies."""
    _go(world, signer.start, signer.drop_old)


def take_back(world: World) -> None:
    """Rotate until the phase `switched`, then roll back."""
    _go(world, signer.start, signer.roll_back)


def replace_now(world: World) -> None:
    """Replace the root. The command is repeated if it was killed before it took effect."""
    _go(world, partial(signer.replace_now, typed="a"))


def again(story: Callable[[World], None]) -> Callable[[World], None]:
    """Continue the story after the timers have run once on all nodes."""

    def go_on(world):
        world.timers(seconds=10.0)
        story(world)

    return go_on


def _go(world: World, begins: Type, ends: Type | None = None) -> None:
    for _ in range(PASSES):
        if any(node.effects.dead for node in world.net.nodes.values()) or _is_over(world):
            return
        host, node = world.host("a"), world.loaded("a")
        phase = signer.fetch_status(host, node).phase
        if phase is RotationPhase.IDLE:
            tolerate(partial(begins, host, node))  # the victim may not be serving yet
        if phase is RotationPhase.SWITCHED and ends is not None:
            ends(host, node)
        world.timers(seconds=7.0)


def _is_over(world: World) -> bool:
    record = files.load_signing_record(world.host("a"))
    if record is None or len(record.roots) > 1:
        return False
    return signer.fetch_status(world.host("a"), world.loaded("a")).phase is RotationPhase.IDLE


def rotated(world: World) -> None:
    assert _is_over(world)
    trusted = {files.load_roots(world.host(name)) for name in "abc"}
    ((root,),) = trusted
    assert certs.generation_of(root) > 1
    assert len(world.etcd.births()) == 1
    assert [failed(world, name) for name in "abc"] == [[], [], []]
    for name in "abc":
        assert world.etcd.processes[name].accepts == {root.subject.public_bytes()}


def taken_back(world: World) -> None:
    assert _is_over(world)
    for name in "abc":
        (root,) = files.load_roots(world.host(name))
        assert certs.generation_of(root) == 1
        assert failed(world, name) == []
    keys = world.host("a").files.names(world.host("a").paths.roots)
    assert [one for one in keys if (world.host("a").paths.roots / one / "root.key").exists()] == [
        "g1"
    ]


STORIES = {
    "rotation taken back, the signer": Story(
        three_voters, take_back, again(take_back), taken_back, "a", 500
    ),
    "root replaced at once, the signer": Story(
        three_voters, replace_now, again(replace_now), rotated, "a", 200
    ),
    "root replaced at once, a member": Story(
        three_voters, replace_now, again(replace_now), rotated, "b", 120
    ),
    "rotation, the signer": Story(three_voters, rotate, again(rotate), rotated, "a", 600),
    "rotation, a member": Story(three_voters, rotate, again(rotate), rotated, "b", 340),
}
