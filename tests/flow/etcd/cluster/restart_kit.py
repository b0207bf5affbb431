"""Helpers that test_restart.py shares with other tests."""

from keel.mesh.etcd.cluster import restart
from keel.mesh.node import store


def asks(world, *, seconds_ago=0.0):
    """b has begun, and was killed since."""
    host = world.host("b")
    note = restart.RestartRequest(since=host.clock.monotonic() - seconds_ago)
    store.save_hint(host, host.paths.restart, note)
