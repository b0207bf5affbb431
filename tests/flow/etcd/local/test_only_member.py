"""A node that is alone in its mesh."""

from keel.mesh.etcd.cluster.disk_age import ask_remembered_age


def test_the_start_guard_waits_for_no_peer(world):
    world.mesh("a")
    before = world.net.clock.monotonic()
    assert ask_remembered_age(world.host("a")) is None
    assert world.net.clock.monotonic() == before
