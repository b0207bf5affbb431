"""etcd's metric shows slow syncs of its log. The scenario slow_disk delays real ones."""

import pytest

from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.ports.etcd import LogSyncs
from tests.cases import cases
from tests.flow.arranged import given
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes, warned
from tests.flow.monitoring.warning_causes_kit import type_hint

CODE = "etcd-disk-slow"


def write(world, name, *, fast=0, slow=0):
    old = world.etcd.log_syncs.get(name, LogSyncs())
    world.etcd.log_syncs[name] = LogSyncs(total=old.total + fast + slow, slow=old.slow + slow)
    world.sync(name)


def with_a_fast_past(scratch):
    world = three_in_a_cluster(scratch)
    world.etcd.lead("a")
    write(world, "a", fast=1_000_000)
    return world


world = given(with_a_fast_past)


def test_every_member_warns_of_a_slow_leader_until_the_hint_is_typed(world):
    write(world, "a", slow=40)
    assert [codes(world, name) for name in "abc"] == [[CODE]] * 3
    type_hint(world, "c", CODE, "mesh etcd leader b")
    assert [codes(world, name) for name in "abc"] == [[]] * 3


@cases("fast, slow", {"a busy machine": (30, 20), "too few writes": (0, 4)})
def test_some_slow_syncs_are_no_slow_disk(world, fast, slow):
    write(world, "a", fast=fast, slow=slow)
    assert codes(world) == []


def test_rare_writes_add_up_also_after_a_restart(world):
    world.etcd.log_syncs.clear()
    for _ in range(2):
        write(world, "a", slow=3)
    assert codes(world) == [CODE]


@cases("fast, seconds", {"fast writes": (5, 0), "an hour without writes": (0, 3601)})
def test_the_warning_ends(world, fast, seconds):
    for _ in range(2):
        write(world, "a", slow=40)
    write(world, "a")
    assert CODE in codes(world, "b")
    world.net.clock.sleep(seconds)
    write(world, "a", fast=fast)
    assert CODE not in codes(world, "b")


def test_no_new_leader_helps_if_every_quorum_has_a_slow_disk(world):
    for name in "ab":
        write(world, name, slow=40)
    assert ["etcd leader" in warning["remedy"] for warning in warned(world, "c")] == [False] * 2


@pytest.mark.simulated_hours
@cases("samples, alerts", {"one busy minute": (1, []), "slow again": (2, [CODE])})
def test_an_idle_cluster_raises_an_alert_only_for_a_repeated_verdict(world, samples, alerts):
    for _ in range(samples):
        write(world, "a", slow=6)
    for _ in range(10):
        world.timers(seconds=61)
    assert [past.code for past in load_alerts(world.host("b")).history] == alerts
