"""A member cannot fill another member's cluster.json with abandoned formations."""

import pytest

from keel.errors import PeerError
from keel.mesh.channel import rpc
from keel.mesh.etcd.cluster.bootstrap import GIVE_UP
from keel.mesh.etcdmsg import GiveUp, GiveUpAnswer
from keel.mesh.etcdstate import files
from keel.mesh.handlers.etcd import MAX_GIVEN_UP
from keel.types import FormationId
from tests.flow.arranged import given
from tests.flow.growing import three_in_a_cluster
from tests.records import replace

FORMATIONS = tuple(FormationId(f"{number:016x}") for number in range(MAX_GIVEN_UP + 1))

world = given(three_in_a_cluster)


def store_given_up(world, count):
    host = world.host("b")
    cluster = replace(files.load_cluster(host), given_up=FORMATIONS[:count])
    host.save(host.paths.etcd_cluster, cluster)


def ask(world, formation):
    sender, receiver = world.loaded("c"), world.member("c", "b")
    rpc.call(world.host("c"), sender, receiver, GIVE_UP, GiveUp(formation=formation), GiveUpAnswer)


def test_unknown_formations_are_stored_up_to_the_limit(world):
    store_given_up(world, MAX_GIVEN_UP - 1)
    ask(world, FORMATIONS[-2])
    with pytest.raises(PeerError) as refused:
        ask(world, FORMATIONS[-1])
    assert refused.value.reason == "give-up-limit"
    assert files.load_cluster(world.host("b")).given_up == FORMATIONS[:-1]


def test_a_promise_is_repeated_at_the_limit(world):
    store_given_up(world, MAX_GIVEN_UP)
    ask(world, FORMATIONS[0])
    assert files.load_cluster(world.host("b")).given_up == FORMATIONS[:-1]


def test_the_limit_does_not_apply_to_the_members_own_formation(world):
    store_given_up(world, MAX_GIVEN_UP)
    with pytest.raises(PeerError) as refused:
        ask(world, files.load_cluster(world.host("b")).formation)
    assert refused.value.reason == "formation-alive"
