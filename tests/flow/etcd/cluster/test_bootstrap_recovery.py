"""A bootstrap that has to wait or loses state still ends in exactly one cluster."""

import pytest

from keel.mesh.etcd.cluster import bootstrap
from keel.mesh.etcd.local import plan as local_plan
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, FormationId
from tests.flow.arranged import given
from tests.flow.etcd.cluster.bootstrap_kit import one_cluster, three_formed, two_and_one_invited

pytestmark = pytest.mark.simulated_hours
world = given(two_and_one_invited)
formed = given(three_formed)


def test_a_member_starts_no_etcd_while_its_network_change_is_unconfirmed(world):
    world.join("c", world.tokens["c"])
    world.tend("a")
    world.kicks.clear()
    assert files.load_cluster(world.host("b")).stage is Stage.STARTING
    world.open_window("b", "a")
    (waiting,) = world.tend_step("b", "etcd").waiting
    assert waiting.waiting_for == local_plan.CHANGE
    assert "b" not in world.etcd.processes
    world.host("b").paths.pending_change.unlink()
    world.rest(*"abc")
    one_cluster(world, *"abc")


def test_the_third_member_may_join_while_the_signer_is_off(world):
    token = world.invite("b")
    world.net.nodes["a"].power_off()
    world.join("c", token)
    world.timers("b", "c")
    assert world.etcd.births() == []
    world.boot("a")
    world.rest(*"abc")
    one_cluster(world, *"abc")


def test_the_roster_confirms_a_join_that_the_signer_failed_to_log(world):
    world.join("c", world.tokens["c"])
    host = world.host("a")
    log = files.load_bootstrap_log(host)
    (attempt,) = log.formations
    unconfirmed = replace(log, formations=(replace(attempt, confirmed=False),))
    host.save(host.paths.bootstrap_log, unconfirmed)
    world.rest(*"abc")
    one_cluster(world, *"abc")
    assert files.load_cluster(host).formation == attempt.formation


def test_an_empty_log_learns_the_cluster_and_its_members_again(formed):
    host = formed.host("a")
    (before,) = files.load_bootstrap_log(host).formations
    host.save(host.paths.bootstrap_log, BootstrapLog())
    formed.tend("a")
    log = files.load_bootstrap_log(host)
    assert log.formed == before.formation
    assert set(log.formations[0].members) == set(before.members)


def test_no_record_is_signed_that_no_member_lacks(formed):
    formed.tends("abc", rounds=2)
    epoch = files.load_bootstrap_log(formed.host("a")).epoch
    formed.net.clock.sleep(3 * 3600)  # the last record has expired
    formed.tends("abc", rounds=1)
    assert files.load_bootstrap_log(formed.host("a")).epoch == epoch


def test_a_member_gives_up_another_formation_and_stays_in_its_own(formed):
    host, other = formed.host("b"), FormationId("0" * 16)
    before = files.load_cluster(host)
    bootstrap.give_up(host, formed.loaded("b"), other)
    assert files.load_cluster(host) == replace(before, given_up=(other,))
    one_cluster(formed, *"abc")


def test_three_wiped_members_start_no_second_cluster(formed):
    for name in "abc":
        node = formed.net.nodes[name]
        node.files.remove(node.paths.etcd_data)
        node.power_off()
    for name in "abc":
        formed.boot(name)
    formed.timers(*"abc")
    refusals = {(name, error.rule) for name, error in formed.refused}
    assert refusals >= {(name, "start-data-missing") for name in "abc"}
    assert not formed.etcd.processes


def test_a_join_beside_a_running_tend_still_bootstraps(world):
    host = world.host("c")
    with host.locks.hold(host.paths.tend_lock, what="the tend"):
        world.join("c", world.tokens["c"])
    world.rest(*"abc")
    one_cluster(world, *"abc")


def test_all_three_members_come_back_after_a_power_cut(formed):
    formed.host("a").etcd_at(LOCALHOST).put(b"key", b"kept")
    for name in "abc":
        formed.net.nodes[name].power_off()
    for name in "abc":
        formed.boot(name)
    formed.rest(*"abc")
    one_cluster(formed, *"abc")
    assert formed.host("c").etcd_at(LOCALHOST).get(b"key") == b"kept"
