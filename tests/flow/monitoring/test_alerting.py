"""Alerts, metrics and the warning `tend-silent`, on simulated nodes."""

import json
import re

import pytest

from keel.mesh.etcdstate import files
from keel.mesh.monitoring.alerting import alert_watch, notify
from keel.mesh.monitoring.deciding import status_warnings
from keel.mesh.monitoring.observing import status
from keel.mesh.node import last_pass
from keel.places.unit_names import ALERT_UNIT
from keel.results.errors import ProcFailed
from keel.results.outcome import Done, Result
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import the_cluster
from tests.flow.held import failed
from tests.flow.monitoring.alerting_kit import CHANNELS, HOOK, break_start, two_with_alert_channels
from tests.flow.world import World
from tests.monitoring.textfile import exporter_on, gauges

DAY = 86400.0
SKIPPED = "skipped, because the last check was recent"


world = given(two_with_alert_channels)


def tend(world, name="a"):
    """Wait until the next check is due, run a sync and a tend, and return the step `alerts`."""
    world.net.clock.sleep(notify.STATUS_INTERVAL_SECONDS + 1)
    world.sync(name)
    found = world.tend_step(name, "alerts")
    world.settle()
    return found


def events(world):
    """Return the events that the webhook received for the step `etcd`."""
    taken = [json.loads(what) for who, what in world.net.nodes["a"].alerts.taken if who == HOOK]
    found = [one for each in taken for one in each["alerts"]]
    return [one["event"] for one in found if one["subject"] == "etcd"]


def test_every_channel_gets_an_alert_a_daily_reminder_and_the_resolution(world):
    place = break_start(world)
    assert tend(world).result is Result.DONE
    tend(world)
    assert events(world) == ["raised"]
    world.net.clock.leap(DAY)
    tend(world)
    assert events(world)[1:] == ["reminder"]
    place.unlink()
    tend(world)
    assert events(world)[2:] == ["closed"]
    whom = {who for who, _ in world.net.nodes["a"].alerts.taken}
    assert whom == {HOOK, "root@localhost", "/usr/bin/tell"}
    lines = [line for line in world.net.nodes["a"].console.said if line.startswith("alert: ")]
    of_etcd = [line.split(": ")[1] for line in lines if 'the task "local etcd" failed' in line]
    assert of_etcd == ["critical", "critical (reminder)", "resolved"]


def test_an_alert_document_names_the_mesh_the_node_and_the_remedy(world):
    break_start(world)
    tend(world)
    (told,) = [what for who, what in world.net.nodes["a"].alerts.taken if who == HOOK]
    found = json.loads(told)
    assert (found["schema"], found["mesh"], found["node"]) == (
        "keel.alert/1",
        world.loaded("a").mesh,
        "a",
    )
    assert {
        "event",
        "code",
        "subject",
        "severity",
        "text",
        "remedy",
        "next",
        "caused_by",
        "since",
        "until",
    } == set(found["alerts"][0])


def test_simultaneous_alerts_are_sent_in_one_message(world):
    break_start(world)
    (world.host("a").paths.generation(1) / "root.key").write_bytes(b"")
    tend(world)
    (mail,) = [what for who, what in world.net.nodes["a"].alerts.taken if who == "root@localhost"]
    assert mail.startswith("keel on a: critical: ")
    assert re.search(r" and \d+ more$", mail.splitlines()[0])


def test_a_failed_delivery_is_retried_until_the_channel_responds(world):
    node = world.net.nodes["a"]
    node.alerts.deaf.add(HOOK)
    break_start(world)
    tend(world)
    assert events(world) == []
    assert tend(world).result is Result.FAILED
    assert "alert-not-told" in failed(world, "a")
    assert "s3cret" not in str(files.load_failures(world.host("a")))
    tend(world)
    assert any('"subject": "alerts"' in what for who, what in node.alerts.taken if who != HOOK)
    node.alerts.deaf.clear()
    tend(world)
    assert events(world) == ["raised"]
    tend(world)
    assert "alert-not-told" not in failed(world, "a")


def test_a_failure_of_the_alert_unit_is_reported(world):
    node = world.net.nodes["a"]
    tells = node.units.on_start[ALERT_UNIT]
    node.units.on_start[ALERT_UNIT] = lambda: False
    break_start(world)
    assert tend(world).result is Result.DONE
    assert tend(world).result is Result.FAILED
    assert "alert-not-told" in failed(world, "a")
    node.units.on_start[ALERT_UNIT] = tells
    tend(world)
    assert events(world) == ["raised"]
    tend(world)
    assert "alert-not-told" not in failed(world, "a")


def test_a_healthy_node_is_checked_only_at_the_slow_interval(world):
    world.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS)
    tend(world)
    for seconds, checks in ((5.0, False), (notify.STATUS_INTERVAL_SECONDS, False), (300.0, True)):
        world.net.clock.sleep(seconds)
        assert (world.tend_step("a", "alerts").text != SKIPPED) is checks


def test_a_node_with_a_failure_is_checked_once_a_minute(world):
    world.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS)
    tend(world)
    break_start(world)
    for seconds, checks in ((5.0, False), (notify.STATUS_INTERVAL_SECONDS, True), (5.0, False)):
        world.net.clock.sleep(seconds)
        assert (world.tend_step("a", "alerts").text != SKIPPED) is checks


def test_a_failed_status_check_is_alerted_together_with_earlier_failures(world, monkeypatch):
    def deaf(interface):
        raise ProcFailed(["wg", "show", interface], 1, "no such module")

    tend(world)
    break_start(world)
    monkeypatch.setattr(world.net.nodes["a"].wireguard, "show", deaf)
    world.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS)
    world.tend("a")
    world.settle()
    (told,) = [what for who, what in world.net.nodes["a"].alerts.taken if who == HOOK]
    assert {one["subject"] for one in json.loads(told)["alerts"]} >= {"etcd", "status"}


def test_a_test_alert_names_the_webhook_that_failed(world):
    node = world.net.nodes["a"]
    other = "https://bot:pa55@pager.example:8443/t0ken?key=k3y"
    more = f"{{channels: [{{type: webhook, url: '{other}'}}, "
    node.paths.spec.write_text(node.paths.spec.read_text().replace("{channels: [", more))
    node.alerts.deaf.add(HOOK)
    status, out, err = typed(world, "a", "mesh etcd alert --test")
    assert (status, out.splitlines()[0]) == (
        4,
        "Sent a test alert to monitor.channels[0], webhook to pager.example.",
    )
    assert err == ["keel: monitor.channels[1], webhook to hooks.example: no answer"]


def test_nothing_is_sent_without_a_channel_or_a_due_alert(world):
    assert notify.deliver(world.host("b"), world.spec("b"), is_trial=True) == Done(value=())
    assert notify.deliver(world.host("a"), world.spec("a")) == Done(value=())


def test_the_metrics_have_the_phase_the_expiry_times_and_the_warnings(world):
    path, place = exporter_on(world, "a"), break_start(world)
    tend(world)
    found = gauges(path)
    assert path.stat().st_mode & 0o777 == 0o644
    assert found["keel_warning", "critical", "etcd-failed"] == 1.0
    assert found["keel_warning", "critical", "member-down"] == 0.0
    place.unlink()
    tend(world)
    now, found = world.host("a").clock.now().timestamp(), gauges(path)
    assert found["keel_etcd_phase", "ready"] == 1.0
    assert found[(alert_watch.TENDED,)] == pytest.approx(now, abs=2)
    assert found["keel_etcd_certificate_not_after_timestamp_seconds", "member"] > now


def test_the_metrics_describe_the_cluster(tmp_path):
    made = World(tmp_path)
    made.cluster("abc")
    made.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS)
    path = exporter_on(made, "a")
    tend(made)
    found = gauges(path)
    assert found["keel_etcd_members", "voter"] == 3.0
    assert found[("keel_etcd_quorum",)] == 2.0
    assert found[("keel_etcd_fault_tolerance",)] == 1.0
    assert found[("keel_crl_number",)] == 1.0


def test_an_urgent_alert_is_raised_within_a_minute(tmp_path):
    """The sync detects the alarm, because the next tend may be five minutes away."""
    made = World(tmp_path)
    made.cluster("abc")
    made.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS)
    tend(made)
    lines = made.net.nodes["a"].console.said
    assert not any("etcd-corrupt" in line for line in lines)
    the_cluster(made).alarms.add(min(the_cluster(made).members))
    minute(made)
    assert sum("etcd-corrupt" in line for line in lines) == 1
    minute(made)
    assert sum("etcd-corrupt" in line for line in lines) == 1


def minute(world):
    """Wait a minute, then run a's sync and the units that it starts."""
    world.net.clock.sleep(60.0)
    world.sync("a")
    world.settle()


def test_a_warning_that_lasted_five_minutes_is_alerted_by_the_next_sync(world):
    tend(world)
    world.host("a").paths.mesh.chmod(0o755)
    world.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS)
    tend(world)
    lines = world.net.nodes["a"].console.said
    for told in (0, 0, 0, 0, 0, 1, 1):
        assert sum("file-exposed" in line for line in lines) == told
        minute(world)


def test_the_delay_of_a_member_down_alert_counts_from_the_last_packet(world):
    world.sync("a")
    world.net.cut("a", "b")
    world.net.clock.sleep(200.0)
    tend(world)
    lines = world.net.nodes["a"].console.said
    assert sum("alert: critical: b is down" in line for line in lines) == 0
    minute(world)
    assert sum("alert: critical: b is down" in line for line in lines) == 1


def test_a_damaged_alerts_file_does_not_stop_the_sync(world):
    tend(world)
    world.host("a").paths.alerts.write_bytes(b"{")
    minute(world)
    assert "alerts.json was damaged" in tend(world).text


@pytest.mark.parametrize("mode", ["cloud", "cloud_advanced"])
def test_every_node_sends_alerts(fresh, mode):
    """This includes nodes that cannot run etcd."""
    fresh.mesh("ab", mode=mode)
    spec = fresh.net.nodes["b"].paths.spec
    spec.write_text(spec.read_text() + CHANNELS)
    fresh.net.nodes["a"].power_off()
    fresh.timers("b", rounds=8)
    told = [json.loads(what) for who, what in fresh.net.nodes["b"].alerts.taken if who == HOOK]
    assert ("member-down", "a") in [
        (one["code"], one["subject"]) for each in told for one in each["alerts"]
    ]


def test_a_removed_node_sends_an_alert_about_its_removal(fresh):
    fresh.mesh("ab", mode="cloud")
    spec = fresh.net.nodes["b"].paths.spec
    spec.write_text(spec.read_text() + CHANNELS)
    fresh.host("b").paths.told_removed.touch()
    fresh.net.nodes["a"].power_off()
    fresh.timers("b", rounds=8)
    assert any("node-removed" in what for _, what in fresh.net.nodes["b"].alerts.taken)


def silent(world, name):
    host, spec = world.host(name), world.spec(name)
    seen = status.collect(host, spec)
    found = status_warnings.mesh_warnings(spec, seen, host.clock.now())
    return [w.subject for w in found if w.code == "tend-silent"]


def test_a_stopped_etcd_timer_is_reported_by_the_node_by_other_members_and_in_the_metrics(world):
    tend(world, "a")
    tend(world, "b")
    world.net.clock.sleep(3 * 300 - 10)
    world.tend("a")
    assert silent(world, "a") == []
    world.net.clock.sleep(20)
    assert silent(world, "a") == ["b"]
    assert silent(world, "b") == ["b"]
    path = exporter_on(world, "b")
    world.sync("b")
    assert gauges(path)["keel_warning", "critical", "tend-silent"] == 1.0
    world.tend("b")
    assert silent(world, "a") == []


@pytest.mark.parametrize("stamp", [None, b"{", b"1e18"])
def test_without_a_valid_timestamp_the_timer_counts_as_silent_since_boot(world, stamp):
    host = world.host("a")
    host.paths.tended.unlink()
    if stamp is not None:
        host.paths.tended.write_bytes(stamp)
    world.net.clock.sleep(last_pass.SILENT_SECONDS)
    assert last_pass.silent_seconds(host) == int(host.clock.monotonic())


def test_a_container_that_just_booted_does_not_report_a_silent_timer(world):
    """When a container boots, /run is empty, but the host's monotonic clock keeps running."""
    world.net.clock.sleep(last_pass.SILENT_SECONDS)
    world.net.nodes["a"].power_off()
    world.boot("a")
    assert last_pass.silent_seconds(world.host("a")) is None
    world.net.clock.sleep(last_pass.SILENT_SECONDS)
    assert sorted(silent(world, "a")) == ["a", "b"]


def test_a_failure_to_write_the_metrics_does_not_stop_alerts(world):
    exporter_on(world, "a").mkdir()
    break_start(world)
    assert tend(world).result is Result.FAILED
    assert events(world) == ["raised"]
    assert "disk-trouble" in failed(world, "a")


@pytest.mark.parametrize("damage", [b"network: [", b""], ids=["garbled", "emptied"])
def test_an_invalid_spec_is_alerted_to_the_channels_of_the_last_valid_spec(world, damage):
    tend(world)
    world.net.nodes["a"].paths.spec.write_bytes(damage)
    for _ in range(2):  # the first pass finds the problem, the second raises the alert
        world.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS)
        tend(world)
    told = [(who, "spec" in what) for who, what in world.net.nodes["a"].alerts.taken]
    assert {who for who, about_it in told if about_it} == {HOOK, "root@localhost", "/usr/bin/tell"}


def test_removed_channels_and_a_damaged_copy_of_the_spec_leave_no_channel(world):
    kept = world.host("a").paths.spec_cache
    tend(world)
    path = world.net.nodes["a"].paths.spec
    before = path.read_text()
    path.write_text(before.replace(CHANNELS, ""))
    tend(world)
    path.write_text("network: [")
    assert world.held("a").monitor.channels == ()
    path.write_text(before)
    tend(world)
    kept.write_bytes(b"{")
    path.write_text("network: [")
    tend(world)
    assert world.held("a").monitor.channels == ()
