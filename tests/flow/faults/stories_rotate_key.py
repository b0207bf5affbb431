"""The kill stories of `keel mesh rotate-key`.

In a mesh of two members, no third member can pass the new key on. b is behind NAT, so a cannot
start a handshake after a reboot.
"""

from tests.flow.faults.kill import Story
from tests.flow.lifecycle import rotate_key_kit as kit
from tests.flow.world import World


def two(scratch) -> World:
    return kit.mesh_of(scratch, "ab", "b")


def rotate(world: World) -> None:
    kit.rotate(world, "a")


def rotate_again(world: World) -> None:
    """The same command, before any sync has run."""
    rotate(world)
    world.timers(*"ab")


def sync_only(world: World) -> None:
    """One sync finishes a rotation that has begun. Without a new key, the command is repeated."""
    world.kicks.clear()
    world.sync("b")
    world.sync("a")
    assert not kit.is_open(world, "a")
    if kit.key_of(world, "a") == world.loaded("a").me.admission.wireguard:
        rotate(world)
    world.timers(*"ab")


def rotated(world: World) -> None:
    kit.assert_rotated(world, "a", world.loaded("a").me.admission.wireguard, "b")
    assert world.agree("ab")
    assert world.loaded("b").view.warnings == ()


STORIES = {
    "new key, run again": Story(two, rotate, rotate_again, rotated, "a", 70),
    "new key, the next sync": Story(two, rotate, sync_only, rotated, "a", 70),
    "new key, the other member": Story(two, rotate, sync_only, rotated, "b", 15),
}
