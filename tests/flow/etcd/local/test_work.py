"""A voter counts only while it does work. The scenario hanging_voter has a real etcd."""

import pytest

from keel.mesh.etcd.local import status as local_status, work
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.node import store
from keel.results.errors import Exit
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import the_cluster, three_in_a_cluster
from tests.flow.held import codes, status_json, warned
from tests.flow.monitoring.warning_causes_kit import type_hint

URL = "https://hc.example/beat"


def with_new_evidence(scratch):
    world = three_in_a_cluster(scratch)
    world.etcd.lead("a")
    world.net.clock.sleep(work.RECENT_SECONDS)
    world.timers(seconds=0)
    return world


world = given(with_new_evidence)


def alerted(world, name):
    return [entry.code for entry in load_alerts(world.host(name)).history]


@pytest.mark.parametrize("name", ["a", "b"], ids=["the leader", "a follower"])
def test_every_member_sees_a_hanging_voter_although_no_pass_runs_there(world, name):
    world.etcd.hang(name)
    world.net.clock.sleep(work.RECENT_SECONDS)
    (own,) = warned(world, name)
    assert own["code"] == "etcd-down"
    assert "completes no writes" in own["text"]
    (seen,) = warned(world, "c")
    assert f"etcd on {name} is not serving" in seen["text"]
    assert "no fault tolerance" in seen["text"]
    assert f"{name} to serve etcd" in str(typed(world, "c", "mesh status --wait 10s"))


@pytest.mark.simulated_hours
def test_a_hanging_voter_is_alerted_and_sends_no_heartbeat(world):
    spec = world.host("b").paths.spec
    spec.write_text(f"{spec.read_text()}monitor: {{heartbeat: '{URL}'}}\n")
    taken = world.net.nodes["b"].alerts.taken
    world.net.clock.sleep(300)
    world.timers(seconds=300)
    assert taken.pop() == (URL, "")
    world.etcd.hang("b")
    world.timers(seconds=300, rounds=2)
    assert (alerted(world, "b"), alerted(world, "c")) == (["etcd-down"], ["etcd-voter-silent"])
    assert (URL, "") not in taken


@pytest.mark.parametrize(
    ("name", "command", "rule"),
    [
        ("c", "mesh etcd restart", "restart-not-now"),
        ("c", "mesh leave --confirm c", "removal-no-quorum"),
        ("a", "mesh remove c --confirm c", "removal-no-quorum"),
        ("a", "mesh etcd defrag", "space-unhealthy"),
    ],
)
def test_no_gate_counts_a_voter_that_has_only_just_begun_to_hang(world, name, command, rule):
    running = dict(world.etcd.processes)
    world.etcd.hang("b")
    status, found = document(world, name, command)
    assert (status, found["rule"]) == (Exit.REFUSED, rule)
    assert world.etcd.processes == running


def test_the_hinted_restart_needs_the_consent_of_the_other_voters(world):
    world.etcd.hang("b")
    world.net.clock.sleep(work.RECENT_SECONDS)
    world.net.nodes["c"].units.stop("etcd.service")
    status, found = document(world, "b", "mesh etcd restart")
    assert status == Exit.REFUSED
    assert "--hung" in found["remedy"]
    world.tend("c")
    type_hint(world, "b", "etcd-down", "mesh etcd restart")
    assert [codes(world, name) for name in "abc"] == [[]] * 3


def test_a_slow_voter_raises_no_alert(world):
    world.etcd.processes["b"].write_seconds = 12
    for _ in range(3):
        world.timers()
        assert [codes(world, name) for name in "ab"] == [[], []]


def test_slow_voters_allow_no_reset(world):
    for process in world.etcd.processes.values():
        process.write_seconds = 12
    _, found = document(world, "a", "mesh etcd reset --dry-run")
    assert found["refused"]["rule"] == "reset-has-leader"


def test_a_slow_voter_passes_the_test_if_it_applies_other_entries(world):
    etcd = world.host("b").etcd_at(world.loaded("b").address)
    world.etcd.processes["b"].write_seconds = 12
    applied = etcd.status().applied_index
    assert not work.is_working(etcd, applied)
    the_cluster(world).index += 1
    assert work.is_working(etcd, applied)


@pytest.mark.parametrize("command", ["reset --only-snapshot", "recover"])
def test_a_slow_voter_with_old_evidence_is_not_stopped(world, command):
    process = world.etcd.processes["b"]
    process.write_seconds = 12
    world.net.clock.sleep(work.RECENT_SECONDS)
    assert typed(world, "b", f"mesh etcd {command}")[0] == Exit.REFUSED
    assert world.etcd.processes["b"] is process


def test_a_gate_tests_a_voter_only_once(world):
    host = world.host("b")
    world.etcd.processes["b"].write_seconds = 4
    world.net.clock.sleep(work.RECENT_SECONDS)
    before = host.clock.monotonic()
    assert local_status.retested(host, local_status.health(host)).leader
    assert host.clock.monotonic() - before == 4


def test_old_evidence_alone_is_no_fault(world):
    world.net.clock.sleep(3 * work.RECENT_SECONDS)
    assert {row["etcd"] for row in status_json(world.host("a"))["overview"]} == {"serving"}


def test_a_member_reports_its_etcd_while_a_hanging_pass_holds_its_lock(world):
    world.etcd.hang("b")
    world.net.clock.sleep(work.RECENT_SECONDS)
    with store.locked(world.host("b")):
        (seen,) = warned(world, "c")
    assert "etcd on b is not serving" in seen["text"]
