"""Helpers that test_unusual_joins.py shares with other tests."""

from tests.flow.arranged import arranged
from tests.flow.world import World


@arranged
def three_members_and_one_outside(scratch):
    """a, b and c are in one mesh. d has not joined yet."""
    made = World(scratch)
    made.mesh("abc", spare="d", mode="cloud")
    made.timers()
    return made
