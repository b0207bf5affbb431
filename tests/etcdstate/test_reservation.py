"""Which member may reserve this node and give it the first root. See also test_form.py."""

from datetime import timedelta

import pytest

from keel.formats import codec
from keel.mesh.etcdstate import Reservation, reservation_file
from keel.mesh.etcdstate.reservation_file import RESERVED_FOR
from keel.mesh.node import store
from keel.results.errors import Refused
from tests.cases import cases
from tests.flow.growing import three_voters
from tests.flow.world import World
from tests.raises import raises


def reserve(world, at, by):
    host = world.host(at)
    with store.locked(host):
        return reservation_file.reserve(
            host, world.spec(at), world.loaded(at), world.loaded(by).key
        )


@cases(
    "at, by, rule",
    {
        "no trust root": ("b", "c", "reserve-not-trusted"),
        "in a cluster": ("b", "a", "reserve-in-cluster"),
        "the signer itself": ("a", "a", "reserve-in-cluster"),
    },
)
def test_a_reservation_is_refused_for_an_untrusted_sender_or_inside_a_cluster(
    tmp_path, at, by, rule
):
    with raises(Refused, rule):
        reserve(three_voters(tmp_path), at, by)


@pytest.mark.parametrize(("at", "by"), [("a", "b"), ("b", "b")], ids=["here", "elsewhere"])
def test_a_member_that_knows_of_a_root_refuses_a_reservation(tmp_path, at, by):
    world = World(tmp_path)
    world.mesh("ab")
    world.trust("a", "b")
    with raises(Refused, "reserve-root-known"):
        reserve(world, at, by)


def test_a_reservation_lasts_ten_minutes_and_a_longer_one_is_ignored(tmp_path):
    world = World(tmp_path)
    world.node("a", mode="cloud")
    world.create("a")
    host, found = world.host("a"), reserve(world, "a", "a")
    assert found.until - found.since == RESERVED_FOR
    assert reservation_file.in_force(host) == found
    later = Reservation(by=found.by, since=found.since, until=found.until + timedelta(days=1))
    host.files.write(host.paths.forming, codec.dumps(later))
    assert reservation_file.in_force(host) is None
