"""The warnings about etcd's memory. The scenario etcd_memory has the real events."""

import pytest

from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.ports.units import UnitFailure
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes

world = given(three_in_a_cluster)


def restarted_after(world, result, seconds_ago):
    unit = world.net.nodes["a"].units.unit(UNIT)
    unit.restarts = 1
    unit.failure = UnitFailure(result=result, invocation_id="1", seconds_ago=seconds_ago)


@pytest.mark.parametrize(("used_mb", "expected"), [(260, []), (400, ["etcd-memory-high"])])
def test_the_warning_follows_the_real_memory_whatever_the_database_has(world, used_mb, expected):
    machine = world.net.nodes["a"].machine
    machine.memory, machine.etcd_memory = 512 << 20, used_mb << 20
    assert codes(world) == expected


def test_the_doctor_does_not_call_that_memory_ok(world):
    world.net.nodes["a"].machine.etcd_memory = 15 << 30
    checks = document(world, "a", "mesh doctor")[1]["checks"]
    (memory,) = (check for check in checks if "memory" in check.values())
    assert "ok" not in memory.values()


def test_a_kill_is_alerted_at_once_although_etcd_serves_again(world):
    world.net.clock.sleep(300)
    restarted_after(world, "oom-kill", 60)
    world.timers("a")
    assert [one.code for one in load_alerts(world.host("a")).history] == ["etcd-memory-killed"]


@pytest.mark.parametrize(("result", "seconds_ago"), [("oom-kill", 3601), ("signal", 60)])
def test_an_old_kill_or_another_failure_is_no_lack_of_memory(world, result, seconds_ago):
    restarted_after(world, result, seconds_ago)
    assert codes(world) == []
