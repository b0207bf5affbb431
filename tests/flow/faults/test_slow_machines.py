"""On a machine that is 20 to 50 times slower, keel takes longer and gets the same results."""

import json

import pytest

from keel.mesh.channel.exchange import ETCD_PATH, JOIN_PATH
from keel.mesh.etcdstate import Failure
from keel.mesh.monitoring.alerting import alert_records, alert_state, notices
from keel.mesh.monitoring.problems.catalog import of_failure
from keel.mesh.monitoring.problems.problem import HOLD
from keel.mesh.reconcile import tend
from keel.places.unit_names import FAST_TIMER
from keel.results.errors import DeadlinePassed, EtcdError, LockHeld, PeerError, ProcFailed
from keel.results.outcome import Result
from keel.values.record_types import replace
from tests.fakes.clock import START
from tests.flow.arranged import given
from tests.flow.monitoring.alerting_kit import HOOK, two_with_alert_channels

pair = given(two_with_alert_channels)


def test_a_join_waits_for_a_slow_inviter_and_sends_one_request(pair):
    """A repeated request would arrive during the first, and get no certificate for etcd."""
    pair.node("c")
    token = pair.invite("a")
    pair.net.delay("a", "c", 50)  # Each answer takes 100 s.
    joined = pair.join("c", token)
    requests = [one for one in pair.net.exchanges if (one.source, one.path) == ("c", JOIN_PATH)]
    assert len(requests) == 1
    assert joined.etcd.grant is not None
    assert joined.etcd.cluster_record is not None


def systemctl_times_out(*_):
    raise DeadlinePassed("keel", "systemctl to exit")


def check(world):
    """Run a tend that checks for alerts, and return all alerts that were sent."""
    world.host("a").paths.alerts_checked.unlink(missing_ok=True)
    world.tend("a")
    world.settle()
    documents = [json.loads(what) for who, what in world.net.nodes["a"].alerts.taken if who == HOOK]
    return [(one["event"], one["subject"]) for each in documents for one in each["alerts"]]


def test_one_timeout_of_the_status_causes_no_alert(pair):
    units = pair.net.nodes["a"].units
    units.states = systemctl_times_out
    assert check(pair) == []
    del units.states
    pair.net.clock.sleep(HOLD.total_seconds())
    assert check(pair) == []


def test_timeouts_that_last_five_minutes_are_alerted(pair):
    pair.net.nodes["a"].units.states = systemctl_times_out
    check(pair)
    pair.net.clock.sleep(HOLD.total_seconds())
    assert check(pair) == [("raised", "status")]


def test_a_timeout_of_the_status_resolves_no_alert(pair):
    exposed = pair.host("a").paths.mesh
    exposed.chmod(0o755)
    check(pair)
    pair.net.clock.sleep(HOLD.total_seconds())
    assert check(pair) == [("raised", str(exposed))]
    pair.net.nodes["a"].units.states = systemctl_times_out
    assert check(pair) == [("raised", str(exposed))]


@pytest.mark.parametrize(
    ("kind", "at_once"),
    [
        (DeadlinePassed, False),
        (LockHeld, False),
        (EtcdError, False),
        (PeerError, False),
        (ProcFailed, True),
    ],
)
def test_a_failed_task_is_alerted_at_once_unless_slowness_can_cause_its_error(kind, at_once):
    failure = Failure(code=kind.code, subject="etcd", text="", remedy="", since=START, last=START)
    alerts = alert_state.update(alert_records.Alerts(), [of_failure(failure)], START)
    assert bool(notices.due(alerts, alert_records.JOURNAL, START)) is at_once
    assert notices.due(alerts, alert_records.JOURNAL, START + HOLD)


def fast_timer_runs(world):
    return world.net.nodes["a"].units.unit(FAST_TIMER).active


def test_one_timeout_does_not_leave_the_first_start_of_etcd_to_the_slow_timer(pair):
    """b misses the probe during c's join, so the signer's tend must begin the bootstrap."""
    pair.node("c")
    pair.net.lose("reply", source="a", target="b", path=ETCD_PATH)
    assert pair.join("c", pair.invite("a")).etcd.cluster_record is None
    pair.sync("a")
    slow = replace(pair.host("a"), worker=systemctl_times_out)
    failed = [step.name for step in tend.tend(slow) if step.result is Result.FAILED]
    assert "birth" in failed
    assert fast_timer_runs(pair)
    pair.tends("abc", rounds=2)
    assert pair.formed("abc")


def test_a_step_that_times_out_for_five_minutes_is_left_to_the_slow_timer(pair):
    slow = replace(pair.host("a"), worker=systemctl_times_out)
    tend.tend(slow)
    assert fast_timer_runs(pair)
    pair.net.clock.sleep(tend.FAST_RETRY_FOR.total_seconds())
    tend.tend(slow)
    assert not fast_timer_runs(pair)
