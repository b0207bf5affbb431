"""Keeps the fast flow tests fast.

A test whose nodes exchange more than `MOST` requests needs a marker, which moves it from `make
test` to `make test-hours`. Requests are counted instead of seconds, so that load changes nothing.
"""

from collections.abc import Iterable

import pytest

from tests.fakes.net import CARRIED
from tests.flow.arranged import given
from tests.flow.world import World

world = fresh = given(World)
"""An empty world. Modules that need a prepared world define their own `world`."""

MOST = 100
"""About half a second's worth of requests."""
MARKED = frozenset({"simulated_hours", "slow", "long", "exhaustive"})


def fault(sent: int, markers: Iterable[str]) -> str:
    """The complaint about an expensive test without a marker; empty if there is none."""
    if sent <= MOST or MARKED.intersection(markers):
        return ""
    limit = f"the limit for a fast test is {MOST}"
    return f"the test sent {sent} requests, and {limit}. Mark it `simulated_hours`"


@pytest.fixture(autouse=True)
def _fast_or_marked(request):
    before = CARRIED.total()
    yield
    sent = CARRIED.total() - before
    found = fault(sent, (marker.name for marker in request.node.iter_markers()))
    assert not found, found
