"""Kill stories for pending network changes: a removal, new settings, and the undo of each."""

from collections.abc import Callable
from pathlib import Path

from keel.mesh.node import store
from keel.mesh.reconcile import apply
from keel.mesh.wireguard import commit_confirm
from tests.flow.arranged import arranged
from tests.flow.faults.kill import Story, tolerate
from tests.flow.world import World

PORT = 51999
TIMER = 125.0
"""Seconds after which any pending change has been undone."""


@arranged
def three(scratch: Path) -> World:
    world = World(scratch)
    world.mesh("abc", mode="cloud")
    world.timers()
    world.net.clock.sleep(2)
    return world


@arranged
def edited(scratch: Path) -> World:
    """a's spec has another port and endpoint."""
    world = three(scratch)
    spec = world.net.nodes["a"].paths.spec
    spec.write_text(
        spec.read_text().replace("port: 51820", f'port: {PORT}, endpoints: ["203.0.113.1:{PORT}"]')
    )
    return world


@arranged
def removal_armed(scratch: Path) -> World:
    """The removal of b is pending. a has an SSH session from b, so the operator must confirm."""
    world = three(scratch)
    world.net.nodes["a"].machine.sessions = (world.loaded("b").address,)
    world.remove("a", "b")
    return world


@arranged
def reset_armed(scratch: Path) -> World:
    world = edited(scratch)
    world.net.nodes["a"].machine.sessions = (world.loaded("b").address,)
    apply.apply(world.host("a"))
    return world


def remove(name: str, whom: str) -> Callable[[World], object]:
    return lambda world: world.remove(name, whom)


def remove_again(name: str, whom: str) -> Callable[[World], object]:
    """Let the timer undo any pending change, then repeat the command."""

    def again(world):
        world.settle()
        world.net.clock.sleep(TIMER)
        world.timers(name)
        world.remove(name, whom)
        world.settle()
        world.timers(*(other for other in world.net.nodes if other != whom))

    return again


def confirm(world: World) -> None:
    world.confirm("a")


def confirm_again(world: World) -> None:
    """Confirm again. If the timer has already undone the change, repeat the removal."""
    tolerate(lambda: world.confirm("a"))
    world.net.nodes["a"].machine.sessions = ()
    remove_again("a", "b")(world)


def settings(world: World) -> None:
    apply.apply(world.host("a"))


def settings_again(world: World) -> None:
    world.settle()
    world.net.clock.sleep(TIMER)
    world.timers("a")
    apply.apply(world.host("a"))
    world.settle()
    world.timers()


def the_timer(world: World) -> None:
    world.net.clock.sleep(TIMER)


def timers(world: World) -> None:
    world.settle()
    world.timers()
    world.net.clock.sleep(TIMER)
    world.timers()


def gone(whom: str, *names: str) -> Callable[[World], None]:
    """Check that these members have the same roster and no peer for `whom`, that no change is
    pending, and that no record was signed twice."""

    def holds(world):
        address = world.loaded(whom).address
        for name in names:
            node = world.loaded(name)
            assert sorted(one.display for one in node.view.members) == sorted(names)
            assert address not in world.peers(name)
            assert not store.change_is_pending(world.host(name))
            assert not world.host(name).units.scheduled(commit_confirm.UNDO_UNIT)
        assert world.agree(names)
        kinds = [one.kind for one in world.loaded(names[0]).roster.entries.values()]
        assert kinds.count("removal") <= 1
        assert kinds.count("vote") in (0, 2)

    return holds


def as_before(world: World) -> None:
    for name in "abc":
        others = {world.loaded(other).address for other in "abc" if other != name}
        assert others <= world.peers(name)
        assert len(world.loaded(name).view.members) == 3
    (device,) = world.net.nodes["a"].wireguard.devices.values()
    assert device.port == 51820
    ended(world)


def changed(world: World) -> None:
    (device,) = world.net.nodes["a"].wireguard.devices.values()
    assert device.port == PORT
    for name in "abc":
        me = world.member(name, "a")
        assert [str(one) for one in me.endpoints] == [f"203.0.113.1:{PORT}"]
    assert apply.compare(world.host("a")).differences == ()
    ended(world)


def ended(world: World) -> None:
    assert store.load_pending_change(world.host("a")) is None
    assert not world.host("a").units.scheduled(commit_confirm.UNDO_UNIT)
    assert world.agree("abc")


STORIES = {
    "window by removal": Story(
        three, remove("a", "b"), remove_again("a", "b"), gone("b", "a", "c"), "a", 28
    ),
    "removal, another member": Story(
        three, remove("a", "b"), remove_again("a", "b"), gone("b", "a", "c"), "c", 8
    ),
    "window by apply": Story(edited, settings, settings_again, changed, "a", 37),
    "window, confirmed by hand": Story(
        removal_armed, confirm, confirm_again, gone("b", "a", "c"), "a", 13
    ),
    "window by removal, undone": Story(removal_armed, the_timer, timers, as_before, "a", 6),
    "window by apply, undone": Story(reset_armed, the_timer, timers, as_before, "a", 11),
}
