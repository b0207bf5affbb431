"""A node that leaves the mesh resolves its alerts."""

import json

import pytest

from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.monitoring.alerting_kit import HOOK, break_start, two_with_alert_channels

pytestmark = pytest.mark.simulated_hours
two = given(two_with_alert_channels)


@pytest.fixture
def world(two):
    """b has sent an alert, whose cause is gone."""
    two.host("b").paths.spec.write_text(
        two.host("b").paths.spec.read_text()
        + f"monitor: {{channels: [{{type: webhook, url: '{HOOK}'}}]}}\n"
    )
    marker = two.host("b").paths.etcd_marker
    marker.parent.mkdir(parents=True, exist_ok=True)
    marker.write_bytes(break_start(two).read_bytes())
    two.timers("b", seconds=300)
    marker.unlink()
    marker.parent.rmdir()
    assert open_alerts(two)
    return two


def open_alerts(world):
    """Return the alerts that b's webhook has received, and has not seen resolved."""
    documents = (json.loads(what) for _, what in world.net.nodes["b"].alerts.taken)
    events = {(a["code"], a["subject"]): a["event"] for one in documents for a in one["alerts"]}
    return {key for key, event in events.items() if event != "closed"}


def test_a_leave_resolves_the_open_alerts(world):
    assert typed(world, "b", "mesh leave --yes")[0] == 0
    assert not open_alerts(world)
    assert not world.host("b").paths.etcd.exists()


def test_a_channel_that_failed_during_the_leave_is_notified_after_the_join(world):
    world.net.nodes["b"].alerts.deaf.add(HOOK)
    assert typed(world, "b", "mesh leave --yes")[0] == 0
    world.net.nodes["b"].alerts.deaf.clear()
    world.join("b", world.invite("a"))
    world.timers("b", seconds=300, rounds=2)
    assert not open_alerts(world)


def test_damaged_alerts_do_not_stop_a_leave(world):
    world.host("b").paths.alerts.write_text("{")
    assert typed(world, "b", "mesh leave --yes")[0] == 0
