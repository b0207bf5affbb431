"""The kill story of `keel mesh adopt`."""

from keel.mesh.lifecycle import adopt as adopt_flow
from tests.flow.faults.kill import Story
from tests.flow.lifecycle import adopt_kit
from tests.flow.world import World


def adopt(world: World) -> None:
    adopt_flow.prepare(world.host("a"), "wg0")


def adopted_once(world: World) -> None:
    wanted = world.spec("a").network.wireguard
    assert wanted.port == 51821
    assert list(map(str, wanted.endpoints)) == ["203.0.113.1:51821", "10.8.0.1:51821"]


STORIES = {"adopt": Story(adopt_kit.node_with_wg0, adopt, adopt, adopted_once, "a", 5)}
