"""A new member's etcd version, units that apply enables, and connections that a rotation closes."""

import pytest

from keel.mesh.etcd.cluster import version_policy
from keel.places.unit_names import ENABLED_UNITS
from tests.fakes.etcd import UNIT
from tests.flow.commands import document, typed
from tests.flow.growing import grow, learners, the_cluster, three_voters, voters

OLDER = "3.4.23"


@pytest.fixture
def world(tmp_path):
    return three_voters(tmp_path)


def warnings(world, name):
    return document(world, name, "mesh status")[1]["warnings"]


def join_with(world, name, version):
    world.net.nodes[name].machine.etcd = version
    world.join(name, world.invite("a"))
    for _ in range(3):
        world.timers("a", name, seconds=5.0)


@pytest.mark.parametrize(
    ("installed", "running", "joins"),
    [
        ("3.5.16", ["3.5.30"], True),
        ("3.5.30", ["3.5.16"], True),
        (OLDER, ["3.5.16"], False),
        ("3.5.30", ["3.6.14"], False),
        ("3.5.30", ["3.5.30", "3.6.14"], True),
        ("3.5.16", ["3.5.30", "3.6.14"], False),
        ("3.6.14", ["3.5.30"], True),
        ("3.6.14", ["3.5.30", "3.5.16"], False),
        ("3.7.1", ["3.6.14"], False),
        ("3.7.0", ["3.7.1"], True),
        ("", ["3.5.16"], False),
    ],
)
def test_which_version_can_join(installed, running, joins):
    assert version_policy.can_join(installed, running) is joins


@pytest.mark.simulated_hours
def test_a_newcomer_with_an_older_series_waits_until_it_has_the_named_version(world):
    join_with(world, "d", OLDER)
    assert (voters(world), learners(world)) == ("abc", [])
    (warning,) = warnings(world, "d")
    assert warning["text"] == "this node's admission to etcd is waiting for the operator"
    assert warning["remedy"].endswith(
        "d has etcd 3.4.23, which cannot join this cluster (the cluster runs 3.5.16). To fix this,"
        " run `apt-get install 'etcd-server=3.5.*' 'etcd-client=3.5.*'` on d to install etcd 3.5.16"
        " or a later 3.5"
    )
    assert "d has etcd 3.4.23" in world.tend_step("a", "membership").text
    world.net.nodes["d"].machine.etcd = "3.5.16"
    grow(world, *"abcd")
    assert warnings(world, "d") == []


@pytest.mark.simulated_hours
def test_the_next_node_in_the_queue_passes_a_newcomer_that_cannot_join(world):
    join_with(world, "d", OLDER)
    join_with(world, "e", "3.5.30")
    grow(world, *"abce")
    assert learners(world) == []


@pytest.mark.parametrize("name", ["a", "c"], ids=["the signer", "another member"])
def test_a_replacement_with_an_older_series_is_refused_before_any_change(world, name):
    node, before = world.net.nodes[name], set(the_cluster(world).members)
    node.units.stop(UNIT)
    node.machine.etcd = OLDER
    world.net.clock.sleep(20)
    status, _, error = typed(world, name, "mesh etcd recover")
    assert status == 3
    assert f"{name} has etcd 3.4.23" in error[0]
    assert "apt-get install 'etcd-server=3.5.*'" in error[1]
    assert set(the_cluster(world).members) == before


def test_status_knows_at_once_that_apply_has_enabled_the_units(world):
    for unit in ENABLED_UNITS:
        world.net.nodes["b"].units.disable(unit)
    assert {warning["code"] for warning in warnings(world, "b")} == {"unit-idle"}
    assert typed(world, "b", "spec apply")[0] == 0
    assert warnings(world, "b") == []


@pytest.mark.simulated_hours
def test_a_rotation_closes_only_connections_to_the_etcd_of_members(world):
    typed(world, "a", "mesh etcd rotate-ca start")
    for _ in range(12):
        world.timers(*"abc", seconds=5.0)
    members = [world.loaded(name).address for name in "abc"]
    wanted = {f"[{address}]:{port}" for address in members for port in (2379, 2380)}
    (call,) = (call for call in world.net.nodes["b"].proc.calls if call.argv[:2] == ("ss", "-K"))
    terms = set(call.argv[-1].strip("( )").split(" or "))
    assert terms == {f"{end} {at}" for end in ("src", "dst") for at in ("[::1]:2379", *wanted)}


def test_a_node_without_etcd_closes_no_connection(world):
    world.host("d").overlay.end_connections()
    assert not [call for call in world.net.nodes["d"].proc.calls if call.argv[0] == "ss"]
