"""The heartbeat, and what `keel mesh etcd alert --test` says about it and about Apprise."""

import pytest

from keel.mesh.monitoring.alerting.alert_state import is_raised
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.monitoring.observing import heartbeat
from keel.mesh.monitoring.problems.codes import Code
from keel.results.errors import Exit
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.monitoring.alerting_kit import CHANNELS, two_with_alert_channels
from tests.flow.monitoring.checks_kit import put_check

URL = "https://hc.example/s3cret"
TEST = "mesh etcd alert --test"

world = given(two_with_alert_channels)


def monitor(world, settings=f"heartbeat: '{URL}'"):
    spec = world.host("a").paths.spec
    spec.write_text(spec.read_text().replace(CHANNELS, f"monitor: {{{settings}}}\n"))
    return world.net.nodes["a"].alerts


def beats(world):
    """Return the number of requests in one period of the etcd timer."""
    taken = world.net.nodes["a"].alerts.taken
    taken.clear()
    world.net.clock.sleep(300)
    world.timers(seconds=0)
    return taken.count((URL, ""))


def test_only_a_critical_problem_stops_the_heartbeat(world):
    monitor(world)
    for status, expected in ((0, 1), (0, 1), (1, 1), (2, 0), (0, 1)):
        put_check(world, f"exit {status}")
        assert beats(world) == expected


def test_a_status_that_cannot_be_collected_stops_the_heartbeat(world):
    monitor(world)
    world.host("a").paths.sync_failed.mkdir()
    world.net.clock.sleep(300)
    assert 'the task "status' in world.tend_step("a", "alerts").text
    assert not heartbeat.is_due(world.host("a"))


@pytest.mark.parametrize(("delay", "expected"), [(0, 1), (heartbeat.RECENT_SECONDS + 1, 0)])
def test_a_verdict_is_reported_once_and_only_while_it_is_recent(world, delay, expected):
    alerts = monitor(world)
    heartbeat.note_verdict(world.host("a"), world.spec("a"), is_well=True)
    world.net.clock.sleep(delay)
    for _ in range(2):
        typed(world, "a", "mesh etcd alert")
    assert len(alerts.taken) == expected


def test_a_failed_request_is_a_warning_and_does_not_prevent_the_next(world):
    alerts = monitor(world)
    alerts.deaf.add(URL)
    assert beats(world) == 0
    (warning,) = document(world, "a", "mesh status")[1]["warnings"]
    assert warning["code"] == "heartbeat-failed"
    alerts.deaf.clear()
    assert beats(world) == 1
    assert document(world, "a", "mesh status")[1]["warnings"] == []


def test_a_stopped_heartbeat_does_not_resolve_the_alert_about_its_failures(world):
    monitor(world).deaf.add(URL)
    for status in (0, 0, 0, 2, 2):
        put_check(world, f"exit {status}")
        beats(world)
    assert is_raised(load_alerts(world.host("a")), Code.HEARTBEAT_FAILED)


def test_a_test_without_a_channel_says_that_no_alert_left_the_machine(world):
    alerts = monitor(world)
    assert "monitor.heartbeat at hc.example" in typed(world, "a", f"{TEST} --dry-run")[1]
    assert alerts.taken == []
    assert typed(world, "a", TEST)[1].splitlines() == [
        "No alert left this machine, because the spec has no channel.",
        "Sent a request to monitor.heartbeat at hc.example.",
    ]
    assert "s3cret" not in repr(world.spec("a"))


def test_only_the_scheme_of_an_apprise_url_is_shown(world):
    url = "tgram://123:s3cret/456"
    alerts = monitor(world, f"channels: [{{type: apprise, url: '{url}'}}]")
    sent = "Sent a test alert to monitor.channels[0], Apprise to tgram."
    assert typed(world, "a", TEST) == (Exit.DONE, sent, [])
    assert "warning\nkeel on a: warning\nwarning: this is a test alert" in dict(alerts.taken)[url]
    assert "s3cret" not in repr(world.spec("a").monitor.channels)


@pytest.mark.parametrize("wrong", ["heartbeat: s3cret", "channels: [{type: apprise, url: s3cret}]"])
def test_a_wrong_url_is_rejected_and_not_quoted(world, wrong):
    monitor(world, wrong)
    status, error = document(world, "a", "spec check")
    assert status == Exit.USAGE
    assert "s3cret" not in str(error)
