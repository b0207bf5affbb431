"""A stolen invite token: unused, used and expired. The thief has the machine x."""

from datetime import timedelta

import pytest

from keel.mesh.etcdstate import files
from keel.mesh.invite.files import load_invite
from keel.mesh.invite.invite_state import InvitePhase
from keel.results.errors import PeerError, Refused
from tests.flow.arranged import given
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import crl
from tests.flow.threats.threats_kit import (
    intermediate_of,
    is_peer,
    members_at,
    run,
    three_without_etcd,
)
from tests.raises import raises

world = given(three_without_etcd)
cluster = given(three_in_a_cluster)


def test_an_unused_token_admits_whoever_uses_it_first(world):
    token = world.invite("a")
    world.join("x", token)
    world.settle()
    assert members_at(world, "b") == ["a", "b", "c", "x"]
    world.node("d", mode="cloud")
    with raises(Refused, "join-spent"):
        world.join("d", token)
    run(world, "a", "mesh remove x")
    assert members_at(world, "b") == ["a", "b", "c"]


def test_a_cancelled_token_admits_no_node(world):
    token = world.invite("a")
    run(world, "a", f"mesh invite --cancel {token.invite}")
    with raises(Refused, "join-cancelled"):
        world.join("x", token)
    assert members_at(world, "a") == ["a", "b", "c"]


def test_an_unconfirmed_join_has_access_unlisted_until_the_invite_is_cancelled(cluster):
    cluster.node("x")
    token = cluster.invite("a")
    cluster.net.lose("request", source="x", path="/v1/hello", count=99)
    with pytest.raises(PeerError):
        cluster.join("x", token)
    assert members_at(cluster, "a") == ["a", "b", "c"]
    assert load_invite(cluster.host("a"), token.invite).phase is InvitePhase.CLAIMED
    assert [is_peer(cluster, "x", of=name) for name in "abc"] == [True, False, False]
    assert files.load_leaves(cluster.host("x")) is not None
    assert not crl(cluster).revokes(intermediate_of(cluster, "x"))

    run(cluster, "a", f"mesh invite --cancel {token.invite}")
    assert not is_peer(cluster, "x", of="a")
    assert crl(cluster).revokes(intermediate_of(cluster, "x"))


def test_a_used_token_gets_a_refusal_for_a_day_and_then_no_answer(world):
    token = world.invite("a")
    world.node("d", mode="cloud")
    world.join("d", token)
    world.settle()
    _is_refused_and_then_forgotten(world, token, "join-spent")
    assert members_at(world, "a") == ["a", "b", "c", "d"]


def test_an_expired_token_gets_a_refusal_for_a_day_and_then_no_answer(world):
    token = world.invite("a", life=timedelta(minutes=10))
    world.net.clock.sleep(601)
    _is_refused_and_then_forgotten(world, token, "join-expired")
    assert members_at(world, "a") == ["a", "b", "c"]


def _is_refused_and_then_forgotten(world, token, rule):
    with raises(Refused, rule):
        world.join("x", token)
    world.net.clock.leap(timedelta(hours=24).total_seconds())
    world.timers("a", seconds=1, rounds=2)
    with raises(PeerError, "no-answer"):
        world.join("x", token)
