"""A helper for tests in which another voter has asked to restart its etcd."""

from keel.mesh.etcd.cluster import restart
from keel.mesh.node import store


def asks(world, *, seconds_ago=0.0):
    """Leave a restart request on b, as a keel that was killed during a restart does."""
    host = world.host("b")
    note = restart.RestartRequest(since=host.clock.monotonic() - seconds_ago)
    store.save_optional(host, host.paths.restart, note)
