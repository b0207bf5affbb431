"""A voter restarts its etcd only with the consent of the other voters."""

from functools import partial

import pytest

from keel.formats import codec
from keel.mesh.etcd.cluster import restart
from keel.mesh.etcd.local import start_guard
from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.membership.records import RESTART
from keel.mesh.node import store
from keel.mesh.reconcile import apply
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import EtcdError, Refused
from keel.values.record_types import replace
from tests.fakes.etcd import FakeGateway
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.cluster.restart_kit import asks
from tests.flow.growing import three_in_a_cluster

world = given(three_in_a_cluster)


def starts(world, name):
    return world.net.nodes[name].units.unit(ETCD_UNIT).starts


def ask(world, name):
    return restart.restart(world.host(name), world.loaded(name))


def refused(world, name):
    """Assert that the member's etcd is not restarted, and return the reason."""
    before = starts(world, name)
    left = ask(world, name)
    assert starts(world, name) == before
    assert not world.host(name).paths.restart.exists()
    return f"{left.waiting_for}: {left.why}"


def test_a_voter_restarts_once_the_others_agree(world):
    before = starts(world, "b")
    assert restart.preview(world.host("b"), world.loaded("b")).steps
    assert starts(world, "b") == before
    assert ask(world, "b") is None
    assert starts(world, "b") == before + 1
    assert ask(world, "c") is None  # b consents again as soon as its etcd serves.


def test_a_restart_waits_for_a_slow_start_guard(world):
    """The guard waits until another member responds."""
    began = world.net.clock.monotonic()
    world.etcd.guards["b"] = lambda: world.net.clock.monotonic() > began + 70
    assert ask(world, "b") is None
    assert "which needs another member" in world.net.nodes["b"].console.waited[-1]


def off(world):
    world.net.nodes["b"].power_off()


def down(world):
    world.net.nodes["b"].units.stop(ETCD_UNIT)


@pytest.mark.simulated_hours
@pytest.mark.parametrize(
    ("happens", "why"),
    [
        (off, "b: "),
        (down, "b: that member's etcd is not serving"),
        (asks, "b: that member has its own etcd maintenance in progress"),
    ],
)
def test_no_voter_restarts_while_another_voter_may_be_down(world, happens, why):
    happens(world)
    text = refused(world, "a")
    assert text.startswith(why)
    assert "b: b:" not in text
    assert restart.preview(world.host("a"), world.loaded("a")).waiting


def test_no_voter_restarts_during_an_election(world):
    """The leader a restarts, so the other members have no leader for a few seconds."""
    world.etcd.lead("a")
    world.etcd.election_seconds = 8.0
    host = world.host("a")
    store.save_optional(
        host, host.paths.restart, codec.dumps(restart.RestartRequest(since=host.clock.monotonic()))
    )
    world.net.nodes["a"].units.stop(ETCD_UNIT)
    assert refused(world, "b") == "a: that member has its own etcd maintenance in progress"


def test_a_voter_asks_again_after_another_voter_has_objected(world):
    asks(world, seconds_ago=restart.REQUEST_SECONDS - 0.01)
    assert ask(world, "a") is None


def test_a_late_consent_does_not_count(world):
    node = world.net.nodes["b"]
    answer = node.handler

    def late(path, source, body):
        world.net.clock.sleep(restart.PERMISSION_SECONDS)
        return answer(path, source, body)

    node.handler = late
    assert refused(world, "a") == "the other voters: the responses came too late"


def test_a_member_without_a_leader_restarts_without_consent(world):
    off(world)
    down(world)
    before = starts(world, "a")
    world.net.nodes["c"].units.stop(ETCD_UNIT)
    left = ask(world, "a")
    assert left.waiting_for == "a leader"
    assert starts(world, "a") == before + 1


def test_etcd_is_not_stopped_if_the_guard_would_refuse_the_start(world):
    before = starts(world, "b")
    world.host("b").paths.etcd_marker.unlink()
    with pytest.raises(Refused, match=r"has data but no marker\.json"):
        ask(world, "b")
    assert starts(world, "b") == before


@pytest.mark.simulated_hours
def test_a_voter_that_does_not_know_the_request_has_not_consented(world):
    world.net.unanswered.add(("b", RESTART))
    assert restart.restart(world.host("a"), world.loaded("a")).waiting_for == "b"


@pytest.mark.simulated_hours
def test_a_voter_that_is_not_a_peer_prevents_a_restart(world):
    host, node = world.host("a"), world.loaded("a")
    blocked = replace(node, suspended=frozenset({world.loaded("b").key}))
    left = restart.restart(host, blocked)
    assert left.why == "that voter is not a reachable member of the mesh"


class Slow(FakeGateway):
    """An etcd that does not list its members in time."""

    def members(self, *, timeout_seconds=20.0):
        raise EtcdError(GrpcCode.DEADLINE, "context deadline exceeded")


def test_a_restart_waits_if_etcd_does_not_list_the_voters(world):
    world.net.nodes["a"].etcd_at = partial(Slow, world.etcd, world.net.nodes["a"])
    assert refused(world, "a") == "the other voters: etcd did not list its voters in time"


@pytest.mark.simulated_hours
def test_apply_restarts_an_etcd_with_outdated_settings(world):
    node = world.net.nodes["b"]
    node.paths.etcd_condition.parent.mkdir(parents=True, exist_ok=True)
    node.paths.etcd_condition.write_text("# an upgrade changed it\n")
    assert start_guard.restart_due(world.host("b"))
    assert "restart etcd with the new settings" in typed(world, "b", "spec apply --dry-run")[1]
    world.net.nodes["a"].units.stop(ETCD_UNIT)
    found = apply.apply(world.host("b"))
    assert found.value.restart_due
    assert [one.waiting_for for one in found.value.left.waiting] == ["a"]
    world.net.nodes["a"].units.start(ETCD_UNIT)
    found = apply.apply(world.host("b"))
    assert not found.value.restart_due
    assert "restart etcd with the new settings" in found.changed


def test_the_dry_run_of_apply_announces_the_restart_for_a_new_setting(world):
    spec = world.host("b").paths.spec
    spec.write_text(spec.read_text() + "etcd: {quota_mb: 300}\n")
    assert typed(world, "b", "spec apply --dry-run")[1].splitlines()[1:] == [
        "  - install etcd's settings and certificates in /etc/etcd/keel",
        "  - restart etcd with the new settings if no other voter objects",
    ]
    assert typed(world, "b", "spec apply")[1].splitlines() == [
        "Applied the spec. Completed steps:",
        "  - install etcd's settings and certificates in /etc/etcd/keel",
        "  - restart etcd with the new settings",
    ]
    assert typed(world, "b", "spec apply --dry-run")[1].endswith("There is nothing to do.")
