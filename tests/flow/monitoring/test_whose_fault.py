"""The status names the node that is meant: for a wrong clock, and in another member's report."""

from datetime import timedelta

import pytest

from keel.mesh.monitoring.alerting.alert_records import shortened
from keel.mesh.node.clock_skew import RESTART_NTP
from keel.text.foreign_text import as_report_of
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import warned

world = given(three_in_a_cluster)


def test_a_clock_that_is_weeks_ahead_explains_the_warnings_about_certificates(world):
    world.net.nodes["b"].clock.wrong_by = timedelta(days=23)
    world.timers("b")
    causes = {one["code"]: one["caused_by"] for one in warned(world, "b")}
    assert causes.pop("clock-off") is None
    assert "certificate-ends" in causes
    assert set(causes.values()) == {"clock-off"}
    text = " ".join(typed(world, "b", "mesh status")[1].split())
    assert text.partition("critical: ")[2].startswith("the clock of this node, b, is 23 days ahead")
    (seen_by_a,) = warned(world, "a")
    assert seen_by_a["text"].startswith("the clock of b is 23 days ahead")
    assert seen_by_a["remedy"] == f"on b, {RESTART_NTP}"


def test_one_other_clock_does_not_explain_an_expiry(world):
    world.off("c")
    world.net.nodes["b"].clock.wrong_by = timedelta(days=23)
    causes = {one["code"]: one["caused_by"] for one in warned(world, "b")}
    assert (causes["clock-off"], causes["certificate-ends"]) == (None, None)


def test_of_two_clocks_neither_is_blamed(fresh):
    fresh.mesh("ab", mode="cloud")
    fresh.net.nodes["b"].clock.wrong_by = timedelta(hours=3)
    (warning,) = warned(fresh, "a")
    assert warning["remedy"].endswith("on the machine whose clock is wrong")


@pytest.mark.parametrize("padding", range(140, 175, 5))
def test_a_report_names_its_member_and_has_no_part_of_a_command(padding):
    fact = f"etcd on this node {'x' * padding}"
    text = as_report_of("b", shortened(f"{fact}. Run `keel mesh etcd recover --dry-run` at once"))
    assert text.startswith(fact.replace("this node", "b"))
    assert ("keel" in text) == ("'keel mesh etcd recover --dry-run'" in text)


def test_a_node_without_etcd_says_what_a_cluster_needs_or_where_it_runs(fresh, tmp_path):
    fresh.mesh("ab", mode="cloud")
    assert "install the package keel-overlay-etcd" in typed(fresh, "a", "mesh etcd status")[1]
    world = three_in_a_cluster(tmp_path / "other")
    world.admit("d", mode="cloud")
    assert "Run `keel mesh etcd status` on a" in typed(world, "d", "mesh etcd status")[1]
