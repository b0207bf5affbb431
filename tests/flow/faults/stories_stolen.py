"""The kill stories of `keel mesh remove --stolen`: an ordinary voter, and the only relay."""

from keel.mesh.membership.records import KeyRemoval
from tests.flow.faults.kill import Story
from tests.flow.growing import voters
from tests.flow.held import crl
from tests.flow.lifecycle.stolen_kit import can_write, lock_out, succeed
from tests.flow.replace import relay_kit, replace_kit
from tests.flow.threats.threats_kit import intermediate_of, is_peer
from tests.flow.world import World


def remove_voter(world: World) -> None:
    lock_out(world, "b", "c")


def remove_voter_again(world: World) -> None:
    world.settle()
    remove_voter(world)
    world.timers(rounds=2)


def voter_is_out(world: World) -> None:
    assert voters(world) == "ab"
    assert crl(world, "b").revokes(intermediate_of(world, "c"))
    assert len(world.loaded("a").roster.bodies(KeyRemoval)) == 1
    assert not any(is_peer(world, "c", of=name) for name in "ab")


def remove_relay(world: World) -> None:
    lock_out(world, "b", "a")


def remove_relay_again(world: World) -> None:
    world.settle()
    succeed(world, *relay_kit.printed(lock_out(world, "b", "a"), "mesh remove"))
    relay_kit.pass_time(world)


def relay_is_out(world: World) -> None:
    assert not any(is_peer(world, "a", of=name) for name in "bc")
    assert not can_write(world, "a")


STORIES = {
    "remove a stolen voter": Story(
        replace_kit.three, remove_voter, remove_voter_again, voter_is_out, "b", 20
    ),
    "remove a stolen relay": Story(
        relay_kit.behind_nat, remove_relay, remove_relay_again, relay_is_out, "b", 10
    ),
}
