"""A lost quorum is alerted within two minutes. Elections, reboots and restarts are not alerted."""

import json
from functools import partial

import pytest

from keel.mesh.monitoring.alerting.alert_watch import ELECTION_SECONDS
from keel.mesh.monitoring.problems.codes import Code
from keel.places.unit_names import ETCD_UNIT
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.monitoring.alerting_kit import CHANNELS, HOOK
from tests.flow.world import World

GOAL_SECONDS = 120.0
UNNOTICED_SECONDS = 75.0
"""etcd names its last leader for up to 10 s, and two syncs are up to 65 s apart."""


def three_with_alert_channels(scratch):
    world = World(scratch)
    world.cluster("abc")
    for node in world.net.nodes.values():
        node.paths.spec.write_text(node.paths.spec.read_text() + CHANNELS)
    world.timers(rounds=2, seconds=300)
    world.timers(seconds=1)
    return world


world = given(three_with_alert_channels)


def sent(world, name):
    """Return the last alert of each message. The members that are down come before the quorum."""
    documents = [
        json.loads(what) for who, what in world.net.nodes[name].alerts.taken if who == HOOK
    ]
    return [(each["alerts"][-1]["event"], each["alerts"][-1]["code"]) for each in documents]


def sync(world, name):
    """Run a sync and the units that it starts."""
    world.sync(name)
    world.settle()


def isolate_all(world):
    world.net.partition("a", "b", "c")


def stop_etcd(world, names):
    for name in names:
        world.host(name).units.stop(ETCD_UNIT)


@pytest.mark.parametrize("name", ["a", "b"], ids=["signer", "other voter"])
@pytest.mark.parametrize("cause", ["links", "etcd"])
def test_a_lost_quorum_is_alerted_within_two_minutes(world, name, cause):
    if cause == "links":
        isolate_all(world)
    else:
        stop_etcd(world, set("abc") - {name})
    lost = world.net.clock.monotonic()
    # A sync that reaches no member makes its check ten seconds after its start. By then, etcd has
    # noticed any loss that came before that start.
    world.net.clock.sleep(UNNOTICED_SECONDS - (10 if cause == "links" else 0))
    sync(world, name)
    assert sent(world, name) == [("raised", Code.ETCD_NO_QUORUM)]
    assert world.net.clock.monotonic() - lost <= GOAL_SECONDS


@pytest.mark.simulated_hours
def test_the_message_about_the_quorum_has_the_voters_whose_last_packets_are_recent(world):
    world.sync("a")
    world.net.clock.sleep(40)
    for name in "bc":
        world.sync(name)  # a notices these packets only at its next sync.
    for name in "bc":
        world.net.nodes[name].power_off()
    for seconds in (1, *[60] * 6):
        world.net.clock.sleep(seconds)
        sync(world, "a")
    taken = world.net.nodes["a"].alerts.taken
    (message,) = (json.loads(what) for who, what in taken if who == HOOK)
    assert [(one["code"], one["subject"]) for one in message["alerts"]] == [
        (Code.MEMBER_DOWN, "b"),
        (Code.MEMBER_DOWN, "c"),
        (Code.ETCD_NO_QUORUM, ""),
    ]
    assert "comes and goes" not in str(world.net.nodes["a"].console.said)


@pytest.mark.simulated_hours
def test_the_alert_is_sent_once_and_the_next_sync_resolves_it(world):
    isolate_all(world)
    sync(world, "b")
    for _ in range(6):
        world.net.clock.sleep(60)
        sync(world, "b")
    world.sync("b")
    assert not world.kicks
    world.net.heal()
    sync(world, "b")
    assert sent(world, "b") == [("raised", Code.ETCD_NO_QUORUM), ("closed", Code.ETCD_NO_QUORUM)]


def test_a_check_that_ended_after_the_sync_does_not_delay_the_alert(world):
    """A running tend has looked for a lost leader before the sync, and ends after it."""
    isolate_all(world)
    checked = world.host("b").paths.alerts_checked
    world.tend("b")
    recent = checked.read_bytes()
    world.sync("b")
    checked.write_bytes(recent)
    world.settle()
    assert sent(world, "b") == [("raised", Code.ETCD_NO_QUORUM)]


def start_etcd(world, names):
    for name in names:
        world.host(name).units.start(ETCD_UNIT)


@pytest.mark.parametrize("name", ["a", "b"], ids=["signer", "other voter"])
@pytest.mark.simulated_hours
def test_an_election_causes_no_alert_and_does_not_shorten_the_wait_for_the_next(world, name):
    others = set("abc") - {name}
    for _ in range(2):
        stop_etcd(world, others)
        world.net.clock.after(ELECTION_SECONDS - 2, partial(start_etcd, world, others))
        sync(world, name)
        assert world.formed("abc")
        world.net.clock.sleep(30)
    assert "Waiting for etcd to elect a leader" in world.net.nodes[name].console.waited
    assert sent(world, name) == []


def test_a_sync_forgets_an_election_that_no_tend_has_seen(world):
    stop_etcd(world, "ac")
    world.sync("b")
    start_etcd(world, "ac")
    assert world.host("b").paths.leaderless.exists()
    world.sync("b")
    assert not world.host("b").paths.leaderless.exists()


@pytest.mark.simulated_hours
def test_a_reboot_of_the_leader_causes_no_alert_even_if_its_network_is_late(world):
    world.etcd.lead("c")
    world.net.nodes["c"].power_off()
    world.timers("a", "b")
    world.net.partition("ab", "c")
    world.boot("c")
    assert [(name, error.rule) for name, error in world.refused] == [("c", "start-alone")]
    # The fakes run one thing at a time, so each further guard would stop all nodes for a minute.
    guard, world.etcd.guards["c"] = world.etcd.guards["c"], lambda: False
    world.settle()
    world.timers("c", seconds=1)
    world.net.heal()
    world.etcd.guards["c"] = guard
    world.timers(rounds=6)
    assert world.formed("abc")
    assert [sent(world, name) for name in "abc"] == [[], [], []]


@pytest.mark.simulated_hours
def test_a_restart_by_keel_causes_no_alert(world):
    for name in "abc":
        assert typed(world, name, "mesh etcd restart")[0] == 0
        for other in "abc":
            sync(world, other)
    assert [sent(world, name) for name in "abc"] == [[], [], []]


def test_a_sync_of_a_healthy_cluster_starts_no_tend(world):
    for name in "abc":
        world.sync(name)
    assert not world.kicks
