"""The kill story of `keel mesh accept`."""

from contextlib import suppress

from keel.mesh.lifecycle import accept as accept_flow
from keel.results.errors import PeerError
from keel.values.types import Endpoint
from tests.flow.faults.kill import Story
from tests.flow.lifecycle import accept_kit
from tests.flow.world import World


def accept(world: World) -> None:
    """The join has not started, so the command ends with a timeout."""
    endpoints = [Endpoint.parse(accept_kit.B_ENDPOINT)]
    with suppress(PeerError):
        accept_flow.accept(world.host("a"), world.spec("a"), world.tokens["b"].invite, endpoints)


def accept_again(world: World) -> None:
    world.settle()
    accepted, joined = accept_kit.accept_during_join(world, accept_kit.accept_line(world))
    assert (accepted[0], joined[0]) == (0, 0), (accepted, joined)
    world.settle()


def both_are_members(world: World) -> None:
    assert world.agree("ab")
    assert world.member("a", "b") is not None


STORIES = {
    "accept": Story(accept_kit.founder_behind_nat, accept, accept_again, both_are_members, "a", 10),
}
