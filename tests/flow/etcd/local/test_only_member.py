"""A node that is alone in its mesh."""

from keel.mesh.reconcile.start_query import ask_members


def test_the_start_guard_waits_for_no_peer(world):
    world.mesh("a")
    before = world.net.clock.monotonic()
    assert ask_members(world.host("a")).is_cut_off
    assert world.net.clock.monotonic() == before
