"""a is the hub of a wg0, inside which the members reach each other."""

import pytest

from keel.mesh.reach import address_book
from keel.values.record_types import replace
from keel.values.types import Endpoint
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.doctor.doctor_kit import detail, first, healthy
from tests.flow.lifecycle.adopt_kit import add_wg0, old_peer
from tests.flow.network.paths_kit import path, paths

world = given(healthy)


def carry(world, name, allowed, endpoint):
    peer = replace(old_peer(allowed), endpoint=Endpoint.parse(f"{endpoint}:51820"))
    world.net.nodes[name].wireguard.wg0_peers += (peer,)


def hub_and_spokes(world, hub_at="203.0.113.1"):
    for name, address in (("b", "203.0.113.2"), ("c", "203.0.113.3")):
        carry(world, name, "203.0.113.0/24", hub_at)
        carry(world, "a", f"{address}/32", "198.51.100.9")


def tolerance(world, name):
    etcd = document(world, name, "mesh status")[1]["etcd"]
    return etcd["fault_tolerance"], etcd["fault_tolerance_limited_by"]


@pytest.mark.parametrize("hub_at", ["203.0.113.1", "198.51.100.1"], ids=["known", "behind NAT"])
def test_every_member_counts_the_hub(world, hub_at):
    assert tolerance(world, "a") == (1, None)
    hub_and_spokes(world, hub_at)
    assert (paths(world, "a", "b"), paths(world, "b", "c")) == ("direct", "through a")
    assert [tolerance(world, name) for name in "abc"] == [(0, ["a"])] * 3


def test_the_hub_need_not_be_the_oldest_member(world):
    carry(world, "b", "203.0.113.0/24", "203.0.113.3")
    assert (path(world, "b", "a"), path(world, "b", "c")) == ("through c", "direct")


def test_a_peer_with_one_address_of_each_version_is_no_hub(world):
    carry(world, "b", "203.0.113.3/32,fd08::3/128", "203.0.113.1")
    assert path(world, "b", "c") == "direct"


def test_a_spoke_remembers_both_the_hub_and_the_endpoint(world):
    hub_and_spokes(world)
    world.sync("b")
    known = address_book.load(world.host("b")).of(world.loaded("c").key)
    assert known.last_path.needs == (world.loaded("a").key,)
    assert str(known.heard_at) == "203.0.113.3:51820"


def test_doctor_does_not_advise_a_spoke_to_forward_a_port(world):
    hub_and_spokes(world)
    finding = first(world, "b")
    assert finding["code"] == "path-relayed"
    assert '"Retire wg0" in docs/install.md' in finding["remedy"]
    assert detail(world, "nat", "b") == "this node reaches c through a"


def test_the_report_of_adopt_on_the_hub_lists_the_link_between_the_spokes(world):
    hub_and_spokes(world)
    add_wg0(world.net.nodes["a"], "203.0.113.1/24", routes="203.0.113.0/24")
    assert ["b", "c"] in document(world, "a", "mesh adopt wg0")[1]["links"]
