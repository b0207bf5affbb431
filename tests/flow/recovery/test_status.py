"""What status says about recovery, and about duties that ended with a member."""

import pytest

from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse, record_builder
from keel.mesh.membership.records import SIGNER_COPY
from keel.mesh.recovery import signer_escrow
from keel.values.record_types import replace
from tests.cases import cases
from tests.factories_mesh import nonce
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import days, three_in_a_cluster
from tests.flow.held import codes, status_json, warned
from tests.flow.monitoring.warning_causes_kit import hint_of
from tests.flow.recovery.key_kit import (
    key_file,
    keyed_cluster,
    newest,
    recipient_in,
    type_first,
)
from tests.flow.threats.threats_kit import keep, run, three_without_etcd

pytestmark = pytest.mark.simulated_hours

plain = given(three_without_etcd, has_key=False)
cluster = given(three_in_a_cluster, has_key=False)
world = given(keyed_cluster)

READY = "recovery: ready, `keel mesh replace` can replace any dead member"
AFTER_GRACE = 11 * 60
DUTIES = {
    "copies": ("backup: {copies: [{type: command, argv: [/bin/far]}]}\n", "copies-ended"),
    "alerts": ("monitor: {channels: [{type: command, argv: [/bin/tell]}]}\n", "alerts-ended"),
}


def recovery(world, name):
    return status_json(world.host(name))["recovery"]


def test_without_a_key_the_status_names_the_command_and_the_senior_member(plain):
    _, text, _ = typed(plain, "c", "mesh status")
    assert "warning: recovery is not ready, because the mesh has no recovery key" in text
    assert "Run on a:\n      keel mesh recovery-key FILE\n" in text
    summary = recovery(plain, "a")
    assert (summary["recoverable"], summary["recipient"]) == (False, None)
    type_first(plain, "a", summary["remedy"], "mesh recovery-key")
    key_file(plain).unlink()
    plain.timers(*"abc")
    assert READY in typed(plain, "c", "mesh status --long")[1]


def test_with_a_key_every_member_is_ready_and_no_export_is_asked_for(world):
    days(world, 8)
    world.timers(rounds=2)
    for name in "abc":
        summary = recovery(world, name)
        assert summary.pop("signer_copy").endswith("Z")
        recipient = recipient_in(key_file(world))
        assert summary == {"recoverable": True, "recipient": recipient, "why": None, "remedy": None}
        assert codes(world, name) == []


def test_a_signer_that_was_off_when_the_key_was_created_is_reported(cluster):
    run(cluster, "a", "mesh etcd signer move b")
    cluster.timers(seconds=7, rounds=2)
    cluster.off("b")
    run(cluster, "a", f"mesh recovery-key {key_file(cluster)}")
    key_file(cluster).unlink()
    cluster.sync("a")
    assert "the signer b has not encrypted its keys" in recovery(cluster, "c")["why"]
    assert "recovery-outdated" not in codes(cluster, "c")
    cluster.net.clock.sleep(AFTER_GRACE)
    hint = hint_of(cluster, "c", "recovery-outdated")
    assert hint.endswith(" on b")
    cluster.boot("b")
    cluster.settle()
    type_first(cluster, "b", hint, "mesh etcd tend")
    assert recovery(cluster, "c")["recoverable"]
    assert "recovery-outdated" not in codes(cluster, "c")


def test_a_deleted_file_is_reported_until_the_hint_fetches_it(world):
    world.net.clock.sleep(AFTER_GRACE)
    (world.host("c").paths.recovery / newest(world, "c").file.digest).unlink()
    assert not recovery(world, "c")["recoverable"]
    type_first(world, "c", hint_of(world, "c", "recovery-outdated"), "mesh etcd tend")
    assert recovery(world, "c")["recoverable"]


def test_a_key_whose_file_no_member_has_is_replaced_as_the_manual_says(world):
    world.net.clock.sleep(AFTER_GRACE)
    seed = world.loaded("a").view.recovery_key.seed
    for name in "abc":
        (world.host(name).paths.recovery / seed.digest).unlink()
    world.timers(seconds=7, rounds=2)
    for name in "abc":
        assert "see recovery-outdated in" in hint_of(world, name, "recovery-outdated")
    run(world, "a", f"mesh recovery-key {world.net.nodes['a'].root / 'new.key'} --replace")
    (world.net.nodes["a"].root / "new.key").unlink()
    world.sync("a")
    assert all(recovery(world, name)["recoverable"] for name in "abc")


def test_a_copy_of_another_root_is_reported(world):
    copy = newest(world, "c")
    other = replace(copy, counter=copy.counter + 1, root="ab" * 32)
    keep(world, "c", [world.loaded("a").seal(SIGNER_COPY, other)])
    assert "older than the root certificate" in recovery(world, "c")["why"]


def configure(world, name, text):
    spec = world.net.nodes[name].paths.spec
    spec.write_text(spec.read_text() + text)
    run(world, name, "mesh sync")


@cases("setting, code", DUTIES)
def test_a_duty_that_ended_with_a_member_is_reported_until_another_has_it(cluster, setting, code):
    configure(cluster, "c", setting)
    assert code not in codes(cluster, "b")
    run(cluster, "c", "mesh leave --yes")
    (warning,) = (warning for warning in warned(cluster, "b") if warning["code"] == code)
    assert warning["text"].endswith("since the removal of c")
    configure(cluster, "a", setting)
    assert code not in codes(cluster, "b")


def test_an_ended_duty_is_forgotten_after_a_month(plain):
    setting, code = DUTIES["alerts"]
    configure(plain, "c", setting)
    run(plain, "a", "mesh remove c")
    days(plain, 29)
    assert code in codes(plain, "b")
    assert "copies-ended" not in codes(plain, "b")
    days(plain, 2)
    assert code not in codes(plain, "b")


def test_a_removed_node_warns_of_no_duty(plain):
    setting, code = DUTIES["alerts"]
    configure(plain, "c", setting)
    keep(plain, "c", [own_removal(plain, "c")])
    assert "node-removed" in codes(plain, "c")
    assert code not in codes(plain, "c")


def test_a_mesh_without_members_has_no_senior_member(fresh):
    fresh.mesh("a", mode="cloud", has_key=False)
    keep(fresh, "a", [own_removal(fresh, "a")])
    assert recovery(fresh, "a")["remedy"] == "create a new mesh"
    assert signer_escrow.wanted(State(fresh.host("a"))) == []


def own_removal(world, name):
    node, now = world.loaded(name), world.net.clock.now()
    own = node.identity.signing
    return dsse.encode(
        record_builder.new_removal(node.roster, own, node.key, now=now, nonce=nonce())
    )
