"""The kill story for `keel mesh sync --at`."""

from keel.mesh.reconcile import sync
from keel.values.types import Endpoint
from tests.flow.faults.kill import Story
from tests.flow.network.paths_kit import NEW_ENDPOINT, all_have_moved, connected


def sync_at(world):
    sync.sync(world.host("b"), world.spec("b"), at={"a": Endpoint.parse(NEW_ENDPOINT)})


def reaches_a(world):
    assert connected(world, "b", "a")


STORIES = {"sync --at": Story(all_have_moved, sync_at, sync_at, reaches_a, "b", 15)}
