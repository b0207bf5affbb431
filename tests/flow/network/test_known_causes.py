"""A join or a sync that knows why it has failed names that cause, and lists no guesses."""

from datetime import timedelta

import pytest

from keel.results.errors import PeerError
from tests.flow.commands import typed
from tests.raises import raises


@pytest.fixture
def token(fresh):
    fresh.mesh("a", spare="b", mode="cloud")
    return fresh.invite("a")


def failed_join(world, token):
    with raises(PeerError, "no-answer") as caught:
        world.join("b", token)
    assert "check that" not in caught.value.remedy()
    return caught.value.summary()


def go_offline(world):
    world.net.cut("a", "b")
    world.net.nodes["b"].links.default = None


def test_a_join_without_a_route(fresh, token):
    go_offline(fresh)
    assert "this node has no route to 203.0.113.1:51820" in failed_join(fresh, token)


def test_a_join_whose_connection_is_refused(fresh, token):
    fresh.net.closed.add("a")
    assert "connection refused" in failed_join(fresh, token)


def test_a_join_with_an_expired_token(fresh, token):
    fresh.net.cut("a", "b")
    fresh.net.nodes["b"].clock.wrong_by = timedelta(days=3)
    assert "the invite expired at" in failed_join(fresh, token)


def test_a_sync_without_a_route(fresh):
    fresh.mesh("ab", mode="cloud")
    go_offline(fresh)
    assert "no route to any member" in typed(fresh, "b", "mesh sync")[2][-1]


def test_a_sync_whose_connection_is_refused(fresh):
    fresh.mesh("ab", mode="cloud")
    fresh.net.closed.add("a")
    assert typed(fresh, "b", "mesh sync")[2][-1].endswith("`keel mesh doctor` on a")
