"""One voter of etcd restarts at a time: who is asked, who says no, and who need not ask."""

from functools import partial

import pytest

from keel import codec
from keel.errors import EtcdError, Refused
from keel.mesh.etcd.cluster import restart
from keel.mesh.etcd.errors import GrpcCode
from keel.mesh.etcd.local import start_guard
from keel.mesh.membership.records import RESTART
from keel.mesh.node import store
from keel.mesh.reconcile import apply
from keel.unit_names import ETCD_UNIT
from tests.fakes.etcd import FakeGateway
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.cluster.restart_kit import asks
from tests.flow.etcd.rotation.rotation_kit import age
from tests.flow.growing import three_in_a_cluster
from tests.records import replace

world = given(three_in_a_cluster)


def starts(world, name):
    return world.net.nodes[name].units.unit(ETCD_UNIT).starts


def ask(world, name):
    return restart.restart(world.host(name), world.loaded(name))


def refused(world, name):
    """Why it may not restart now; it did not."""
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
    assert ask(world, "c") is None  # b says yes again as soon as it serves


def test_it_waits_as_long_as_the_guard_asks_members_that_are_gone(world):
    """As after a reset, whose survivor is the only voter."""
    began = world.net.clock.monotonic()
    world.etcd.guards["b"] = lambda: world.net.clock.monotonic() > began + 70
    assert ask(world, "b") is None
    assert "where no other member answers" in world.net.nodes["b"].console.waited[-1]


def off(world):
    world.net.nodes["b"].power_off()


def down(world):
    world.net.nodes["b"].units.stop(ETCD_UNIT)


@pytest.mark.parametrize(
    ("happens", "why"),
    [
        (off, "b"),
        (down, "b: its own etcd does not serve"),
        (asks, "b: it restarts its own etcd"),
    ],
)
def test_nobody_restarts_while_another_voter_may_be_down(world, happens, why):
    happens(world)
    text = refused(world, "a")
    assert text.startswith(why)
    assert "b: b:" not in text
    assert restart.preview(world.host("a"), world.loaded("a")).waiting


def test_nobody_restarts_while_a_leader_is_elected(world):
    """a leads and restarts: for some seconds the others hear no leader."""
    world.etcd.lead("a")
    world.etcd.election_seconds = 8.0
    host = world.host("a")
    store.save_hint(
        host, host.paths.restart, codec.dumps(restart.RestartRequest(since=host.clock.monotonic()))
    )
    world.net.nodes["a"].units.stop(ETCD_UNIT)
    assert refused(world, "b") == "a: it restarts its own etcd"


def test_of_two_who_ask_at_once_one_tries_again(world):
    asks(world, seconds_ago=restart.REQUEST_SECONDS - 0.01)
    assert ask(world, "a") is None


def test_a_yes_that_comes_late_is_none(world):
    node = world.net.nodes["b"]
    answer = node.handler

    def late(path, source, body):
        world.net.clock.sleep(restart.PERMISSION_SECONDS)
        return answer(path, source, body)

    node.handler = late
    assert refused(world, "a") == "the other voters: they answer too slowly"


def test_one_that_does_not_serve_restarts_without_a_question(world):
    off(world)
    down(world)
    before = starts(world, "a")
    world.net.nodes["c"].units.stop(ETCD_UNIT)
    left = ask(world, "a")
    assert left.waiting_for == "a leader"
    assert starts(world, "a") == before + 1


def test_what_would_not_start_again_is_not_stopped(world):
    before = starts(world, "b")
    world.host("b").paths.etcd_marker.unlink()
    with pytest.raises(Refused, match="keel did not begin"):
        ask(world, "b")
    assert starts(world, "b") == before


def test_a_voter_of_the_last_release_has_to_serve(world):
    """a holds what such a one says of itself."""
    age(world, "b", RESTART)
    host, node = world.host("a"), world.loaded("a")
    assert restart.restart(host, node) is None
    down(world)
    left = restart.restart(host, node)
    assert left.why == restart.NOT_SERVING


def test_a_voter_that_the_mesh_does_not_know_stands_in_the_way(world):
    host, node = world.host("a"), world.loaded("a")
    blocked = replace(node, suspended=frozenset({world.loaded("b").key}))
    left = restart.restart(host, blocked)
    assert left.why == "etcd lists it, and the mesh does not"


class Slow(FakeGateway):
    """An etcd whose list does not come in time."""

    def members(self, *, timeout_seconds=20.0):
        raise EtcdError(GrpcCode.DEADLINE, "context deadline exceeded")


def test_who_the_voters_are_has_to_be_known(world):
    world.net.nodes["a"].etcd_at = partial(Slow, world.etcd, world.net.nodes["a"])
    assert "who they are" in refused(world, "a")


def test_apply_restarts_what_runs_with_older_settings(world):
    node = world.net.nodes["b"]
    node.paths.etcd_condition.parent.mkdir(parents=True, exist_ok=True)
    node.paths.etcd_condition.write_text("# an upgrade changed it\n")
    assert start_guard.restart_due(world.host("b"))
    assert "restart etcd.service: " in typed(world, "b", "spec apply --dry-run")[1]
    world.net.nodes["a"].units.stop(ETCD_UNIT)
    found = apply.apply(world.host("b"))
    assert found.value.restart_due
    assert [one.waiting_for for one in found.value.left.waiting] == ["a"]
    world.net.nodes["a"].units.start(ETCD_UNIT)
    found = apply.apply(world.host("b"))
    assert not found.value.restart_due
    assert "restart etcd.service: it ran with older settings" in found.changed


def test_apply_says_before_that_a_new_setting_restarts_etcd(world):
    spec = world.host("b").paths.spec
    spec.write_text(spec.read_text() + "etcd: {quota_mb: 300}\n")
    steps = typed(world, "b", "spec apply --dry-run")[1].splitlines()
    assert [step.split()[0] for step in steps] == ["write-drop-in", "restart"]
    done = typed(world, "b", "spec apply")[1].splitlines()
    assert [step.split()[0] for step in done] == ["write-drop-in", "restart"]
    assert typed(world, "b", "spec apply --dry-run")[1] == "nothing to do"
