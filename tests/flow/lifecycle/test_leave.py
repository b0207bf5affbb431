"""Leaving a mesh, and the environment for etcdctl."""

from pathlib import Path

import pytest

from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.etcd.local import status as local_status
from keel.mesh.lifecycle import leave
from keel.mesh.node import store
from keel.mesh.wireguard.firewall import DELETE_TABLE
from keel.places.unit_names import CHANNEL_SOCKET, FAST_TIMER, MESH_UNIT, PASSES, PULLED_IN, TIMERS
from keel.results.errors import LockHeld, Refused
from tests.flow.growing import three_in_a_cluster
from tests.flow.network.pending_change_kit import mesh_of
from tests.raises import raises


def test_the_only_member_leaves_without_sending_a_message(world):
    mesh_of(world, "a")
    left = world.leave("a")
    assert (left.told, left.not_told) == ((), ())
    assert store.load(world.host("a")) is None


def test_a_leave_removes_the_limit_on_tcp_retransmissions(world):
    mesh_of(world, "ab")
    machine = world.host("b").machine
    machine.bound_tcp()
    leave.leave(world.host("b"), world.spec("b"))
    assert machine.tcp_bound_now() == "off"


def voters(world):
    (cluster,) = world.etcd.clusters
    return len(cluster.voters())


def test_a_voter_that_leaves_is_cleaned_up_and_removed_from_etcd(tmp_path):
    world = three_in_a_cluster(tmp_path)
    paths = world.host("c").paths
    world.host("c").units.start(FAST_TIMER, block=False)  # as if a change were in progress
    world.leave("c")
    assert store.load(world.host("c")) is None
    assert world.host("c").units.state("etcd.service").enabled == "masked"
    assert not paths.etcd_data.exists()
    assert list(paths.etcd_data.parent.glob("data.left-*"))
    assert list(paths.etcd_config.iterdir()) == []
    node = world.net.nodes["c"]
    keels = (*TIMERS, FAST_TIMER, CHANNEL_SOCKET, *PULLED_IN, MESH_UNIT)
    assert [name for name in keels if node.units.unit(name).active] == []
    assert not node.units.enabled() & set(keels)
    assert {f"stop {unit}" for unit in PASSES} <= set(node.effects.done)
    assert node.wireguard.devices == {}
    assert [one for one in node.proc.calls if one.argv[0] == "nft"][
        -1
    ].stdin == DELETE_TABLE.encode()
    world.timers("a", "b", rounds=3)
    assert voters(world) == 2


def test_a_leave_is_refused_while_a_tend_is_running(tmp_path):
    world = three_in_a_cluster(tmp_path)
    host = world.host("c")
    with host.locks.hold(host.paths.tend_lock, what="the etcd state"), pytest.raises(LockHeld):
        world.leave("c")
    assert world.loaded("c").view.removed == {}
    assert world.leave("c").told == ("a", "b")
    assert store.load(host) is None


def test_a_network_change_that_starts_during_the_checks_stops_a_leave(tmp_path):
    world = three_in_a_cluster(tmp_path)
    world.net.delay("c", "a", 1.0)
    world.net.clock.after(1.0, lambda: world.open_window("c", "b"))
    with raises(Refused, "window-open"):
        world.leave("c")
    assert world.loaded("c").view.removed == {}


def everything(world, name):
    root = world.net.nodes[name].root
    return {str(one): one.read_bytes() for one in root.rglob("*") if one.is_file()}


def planned(world, name):
    """Return the actions in a dry run of leave, and check that the dry run changes nothing."""
    before, peers = everything(world, name), world.peers(name)
    found = [step.action for step in world.plan(name, leave.leave).steps]
    after = everything(world, name)
    assert {path for path in before if "/run/" not in path and before[path] != after[path]} == set()
    assert world.peers(name) == peers
    return found


def test_a_dry_run_shows_the_steps_and_changes_nothing(tmp_path):
    world = three_in_a_cluster(tmp_path)
    whole = ["sign-removal", "tell-members", "stop-etcd", "lower", "move-aside"]
    assert planned(world, "c") == whole
    node = world.net.nodes["c"]
    node.effects.crash_on = lambda text: text.startswith("post ") and "roster" in text
    assert node.dies(lambda: world.leave("c"))
    node.new_life()
    assert planned(world, "c") == whole[1:]
    world.leave("c")
    world.timers("a", "b", rounds=3)
    for name, rule in (("a", "leave-holder"), ("b", "removal-one-voter")):
        with raises(Refused, rule):
            world.plan(name, leave.leave)
    consent = Override(one_voter=True)
    assert len(world.plan("b", leave.leave, consent=consent).steps) == len(whole)
    assert voters(world) == 2


def test_a_dry_run_on_the_only_member_lists_no_message(world):
    mesh_of(world, "a")
    assert planned(world, "a") == ["sign-removal", "lower", "move-aside"]


def test_one_of_two_voters_can_leave_only_with_the_override(tmp_path):
    world = three_in_a_cluster(tmp_path)
    world.leave("c")
    world.timers("a", "b", rounds=3)
    host, spec = world.host("b"), world.spec("b")
    before = world.loaded("b").roster.raws
    with raises(Refused, "removal-one-voter"):
        leave.leave(host, spec)
    consent = Override(one_voter=True)
    with raises(Refused, "name-not-typed"):
        leave.leave(host, spec, consent=consent, typed="a")
    assert world.loaded("b").roster.raws == before
    leave.leave(host, spec, consent=consent, typed="b")
    assert voters(world) == 1


def test_etcdctl_gets_this_nodes_own_endpoint_and_newest_certificate(world):
    world.node("a")
    world.create("a")
    host = world.host("a")
    with raises(Refused, "no-certificate"):
        local_status.etcdctl_environment(host)
    world.tend("a")
    found = local_status.etcdctl_environment(host)
    assert found["ETCDCTL_ENDPOINTS"] == "https://[::1]:2379"
    assert found["ETCDCTL_CERT"] == found["ETCDCTL_KEY"] == str(host.paths.client_credential(1))
    assert Path(found["ETCDCTL_CACERT"]).exists()
