"""A capable node that is in no cluster says what it waits for, and for whom."""

import pytest

from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring import status
from keel.mesh.monitoring.etcdstatus import Phase
from tests.flow.world import World


@pytest.fixture
def pair(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", spare="cd")
    world.tend("a")
    return world


def waits(world, name):
    found = status.collect_all(State(world.host(name), spec=world.spec(name)))[1]
    return found.phase, found.waiting


def test_without_a_grant_the_signer_is_named(pair):
    pair.net.nodes["a"].alive = False
    pair.join("c", pair.invite("b"))
    phase, (waiting,) = waits(pair, "c")
    assert phase is Phase.WAITING
    assert (waiting.waiting_for, waiting.why) == ("a", "no answer")
    assert waiting.since is not None


def test_who_comes_while_a_voter_is_down_waits_for_a_place(pair):
    pair.admit("c")
    pair.rest("a", "b", "c")
    pair.net.nodes["c"].power_off()
    pair.admit("d")
    phase, (waiting,) = waits(pair, "d")
    assert phase is Phase.READY
    assert waiting.what == "a place in the cluster"
