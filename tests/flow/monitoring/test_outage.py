"""The outage of a site is one event: in the status, on the page, in the alerts and in the log."""

import time

import pytest

from keel.cli.status import collect_status
from keel.mesh.membership.records import HISTORY
from keel.results.errors import Exit
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.monitoring.agreement_kit import assert_one_story, page_text
from tests.flow.monitoring.outage_kit import (
    PAGER,
    cut_home,
    events,
    heal_home,
    messages,
    minutes,
    shown,
    two_at_home,
)

pytestmark = pytest.mark.simulated_hours
OUTAGE = "the site of c and d was running, but cut off from a and b; etcd kept serving"


@arranged
def home_offline(scratch):
    world = two_at_home(scratch)
    cut_home(world)
    minutes(world, 9)
    return world


@arranged
def home_back(scratch):
    world = home_offline(scratch)
    heal_home(world)
    minutes(world, 7)
    return world


healthy, offline, back = given(two_at_home), given(home_offline), given(home_back)


def lasting(world, name="a", options=""):
    """Return the lines of the log about events with a duration."""
    timeline = document(world, name, f"mesh log {options}")[1]["timeline"]
    return [line for line in timeline if line["end"] != line["begin"]]


def texts(lines):
    return [line["text"] for line in lines]


def test_the_log_names_both_a_member_that_was_down_and_one_that_was_cut_off(healthy):
    healthy.off("b")
    healthy.net.partition("abc", "d")
    minutes(healthy, 9)
    healthy.net.heal()
    healthy.boot("b")
    minutes(healthy, 7)
    (text,) = texts(lasting(healthy))
    assert text.startswith("b was down, and d was running, but cut off from a")


@pytest.mark.parametrize("name", "cd")
def test_at_home_the_own_link_is_the_first_suspect(offline, name):
    text = shown(offline, name).partition("advice:")[0]
    assert "own link is the first suspect (site-cut-off)" in text
    assert "a is unreachable: either this site is cut off, or that member is down" in text
    assert (text.count("hint:"), "down:" in text, "replace" in text) == (1, False, False)
    assert ": keel mesh replace a b" in shown(offline, name, "mesh status --long")
    assert_one_story(offline, name)


def test_elsewhere_the_site_is_offline_and_etcd_keeps_serving(offline):
    for text in (shown(offline, "a"), page_text(offline, "a", collect_status(offline.host("a")))):
        assert "the site of c and d is offline. etcd keeps serving" in text
        assert "is down" not in text
    warnings = document(offline, "a", "mesh status")[1]["warnings"]
    causes = {(one["code"], one["caused_by"]) for one in warnings}
    assert causes == {("site-offline", None), ("member-down", "site-offline")}
    assert all(one["next"][-1]["command"].startswith("keel mesh replace c d") for one in warnings)
    assert_one_story(offline, "a")


def test_one_dead_machine_at_home_is_no_outage_of_the_site(healthy):
    healthy.off("d")
    healthy.find_paths(seconds=60)
    minutes(healthy, 2)
    for name in "ac":
        assert "d is down" in shown(healthy, name)
        assert "(site-" not in shown(healthy, name)


def test_each_member_sends_one_message_at_the_beginning_and_one_at_the_end(back):
    for name in "abcd":
        assert events(back, name, PAGER) == ["raised", "closed"], name
        assert messages(back, name, PAGER)[0]["text"].count("hint:") == 1
    first = messages(back, "a")[0]
    assert "the site of c and d is offline" in first["text"]
    assert sorted(one["subject"] for one in first["alerts"]) == ["c", "c, d", "d"]


@pytest.mark.parametrize("name", "cd")
def test_a_webhook_that_was_unreachable_learns_only_that_the_outage_is_over(back, name):
    (message,) = messages(back, name)
    assert events(back, name) == ["closed"]
    assert "It lasted from" in message["text"]
    assert all(
        one["since"] < one["until"] and one["subject"] != "alerts" for one in message["alerts"]
    )
    assert document(back, name, "mesh status")[1]["warnings"] == []


def test_a_failed_delivery_that_is_noticed_only_after_the_outage_is_no_alert(healthy):
    cut_home(healthy)
    for _ in range(2):
        healthy.net.clock.sleep(60)
        healthy.sync("c")
        healthy.settle()
    healthy.tend("c")
    healthy.settle()
    heal_home(healthy)
    minutes(healthy, 6)
    assert events(healthy, "c", PAGER) == ["raised", "closed"]


@pytest.mark.parametrize("length", [5, 9], ids=["due as it ends", "due while it lasts"])
def test_a_heartbeat_that_fails_as_the_outage_begins_is_no_alert(healthy, length):
    url, d = "https://beat.example/", healthy.net.nodes["d"]
    spec = d.paths.spec.read_text()
    d.paths.spec.write_text(spec.replace("monitor: {", f"monitor: {{heartbeat: '{url}', "))
    minutes(healthy, 5)
    cut_home(healthy)
    d.alerts.deaf.add(url)
    healthy.net.clock.sleep(20)
    d.paths.alerts_checked.unlink()
    healthy.tend("d")
    healthy.settle()
    assert "(heartbeat-failed)" in shown(healthy, "d")
    minutes(healthy, length)
    healthy.net.clock.sleep(60)
    heal_home(healthy)
    minutes(healthy, 8)
    assert events(healthy, "d", PAGER) == ["raised", "closed"]
    assert "heartbeat" not in str(messages(healthy, "d", PAGER))


def test_the_status_is_well_as_soon_as_the_link_has_returned(offline):
    assert "(etcd-failed)" in shown(offline, "c")
    heal_home(offline)
    offline.find_paths(seconds=10)
    for _ in range(3):
        for name in "cda":
            assert document(offline, name, "mesh status")[1]["verdict"]["health"] == "ok"
        minutes(offline, 1)


def test_a_webhook_that_still_fails_after_the_outage_is_reported(offline):
    offline.net.heal()
    offline.find_paths(seconds=10)
    minutes(offline, 1)
    assert "(etcd-failed)" in shown(offline, "c")


def test_a_later_failure_is_a_new_event(offline):
    offline.off("b")
    minutes(offline, 3)
    assert events(offline, "a") == ["raised", "raised"]
    assert "etcd-no-quorum" in [one["code"] for one in messages(offline, "a")[1]["alerts"]]


def test_a_member_that_stays_down_after_the_outage_keeps_its_alert(offline):
    offline.off("d", seconds=0)
    heal_home(offline)
    minutes(offline, 7)
    assert events(offline, "a") == ["raised", "closed"]
    assert sorted(one["subject"] for one in messages(offline, "a")[1]["alerts"]) == ["c", "c, d"]
    assert events(offline, "c", PAGER) == ["raised", "closed raised"]
    assert "d is down" in messages(offline, "c", PAGER)[-1]["text"]


def test_the_log_has_one_line_for_each_outage_even_a_short_one(back):
    cut_home(back)
    minutes(back, 4)
    assert texts(lasting(back)) == [
        "the site of c and d was offline; etcd kept serving",
        "the site of c and d is offline; etcd keeps serving",
    ]
    assert "ongoing" in typed(back, "a", "mesh log")[1].splitlines()[-1]
    heal_home(back)
    minutes(back, 2)
    for name in "ad":
        first, second = lasting(back, name)
        assert texts((first, second)) == [OUTAGE, OUTAGE]
        assert first["begin"] < first["end"] < second["begin"] < second["end"]
    assert lasting(back, options="--since 5m") == [second]


def test_one_witness_reports_only_its_own_lack_of_contact(healthy):
    healthy.net.partition("b", "acd")
    for _ in range(2):
        healthy.timers("b", seconds=0)
        healthy.net.clock.sleep(50)
        typed(healthy, "b", "mesh status")
    healthy.timers("b", seconds=300)
    healthy.net.heal()
    healthy.find_paths(seconds=10)
    healthy.timers("b", seconds=300)
    assert texts(lasting(healthy)) == ["b had no contact with a, c and d; etcd had no leader on b"]


def test_the_log_has_an_election_and_a_lost_quorum(healthy):
    world = healthy
    (leader,) = (row.name for row in collect_status(world.host("a")).overview if row.leader)
    (second,) = set("ab") - {leader}
    for name in (leader, second):
        world.off(name, seconds=0)
        minutes(world, 6)
    for name in (leader, second):
        world.boot(name)
    minutes(world, 3)
    lines = texts(document(world, "c", "mesh log --since 30m")[1]["timeline"])
    assert f"{leader} was down; etcd kept serving until the next failure" in lines
    assert [line for line in lines if line.startswith(f"{second} was down; etcd had no quorum for")]
    assert lines.count(f"etcd elected {second} as its leader") == 1


@pytest.fixture
def in_tokyo(monkeypatch):
    monkeypatch.setenv("TZ", "JST-9")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


def test_the_log_shows_and_reads_local_times(back, in_tokyo):
    day, hour, zone, end, *_ = typed(back, "a", "mesh log")[1].splitlines()[-1].split()
    (line,) = lasting(back)
    assert (zone, int(hour[:2])) == ("JST", (int(line["begin"][11:13]) + 9) % 24)
    for since in (hour, f"{day}T{end}", "today", "yesterday"):
        assert lasting(back, options=f"--since {since}") == [line]
    assert typed(back, "a", "mesh log --since 1m")[1] == "No events."
    for since in ("tonight", "25:00", "7", "999999d"):
        assert typed(back, "a", f"mesh log --since {since}")[0] == Exit.USAGE


def test_the_hint_for_a_node_that_hears_nobody_leaves_the_rare_cases_out(healthy):
    healthy.net.partition("a", "bcd")
    healthy.sync("a")
    healthy.timers("a", seconds=350, rounds=2)
    (hint,) = (text for text in shown(healthy, "a").split("hint: ") if "--long" in text)
    assert len(hint.partition("advice:")[0].split()) < 40
    silent = next(
        one
        for one in document(healthy, "a", "mesh status")[1]["warnings"]
        if one["code"] == "all-silent"
    )
    assert len(silent["next"]) > 3
    whole = shown(healthy, "a", "mesh status --long")
    assert [step for step in silent["next"] if f": {step['command']}" not in whole] == []


def test_a_member_that_is_catching_up_still_reports_its_paths(healthy):
    before = document(healthy, "a", "mesh status")[1]["paths"]
    for name in "bcd":
        host = healthy.host(name)
        host.files.write(host.paths.catching_up, b"", mode=0o600)
    assert document(healthy, "a", "mesh status")[1]["paths"] == before


def test_the_alerts_of_a_member_that_reports_no_history_are_in_the_log(back):
    back.net.unanswered.update((name, HISTORY) for name in "acd")
    back.host("b").paths.alerts.unlink()
    assert texts(lasting(back, "b"))[0] == OUTAGE.partition(";")[0]
