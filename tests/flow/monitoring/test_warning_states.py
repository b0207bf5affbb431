"""Warnings whose text or hint is true only in some states."""

from datetime import timedelta

import pytest

from keel.mesh.etcdstate import Failure
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.trust_store import with_block
from keel.mesh.monitoring.deciding.status_warnings import warnings
from keel.mesh.monitoring.observing import status
from keel.mesh.monitoring.problems.catalog import of_failure
from keel.mesh.node import store
from keel.ports.etcd import Alarm
from keel.values.record_types import replace
from tests.earlier_release import vote_out
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.signer import move_and_replace_kit as signer_kit
from tests.flow.growing import three_in_a_cluster, three_voters
from tests.flow.held import codes, warned

world = given(three_in_a_cluster)


def collect(world, name):
    return status.collect_all(State(world.host(name), spec=world.spec(name)))


def failure(world, code, step):
    now = world.net.clock.now()
    return Failure(code=code, subject=step, text="the text", remedy="a hint", since=now, last=now)


def test_a_failed_step_is_shown_by_its_title_and_identified_by_its_name(world):
    warning = of_failure(failure(world, "disk-trouble", "birth"))
    assert (warning.code, warning.subject) == ("etcd-failed", "birth")
    assert warning.text == 'the task "bootstrap" failed: the text'


def test_a_failure_with_the_code_of_a_warning_keeps_its_own_text(world):
    warning = of_failure(failure(world, "signer-lost", "replacement"))
    assert (warning.code, warning.text, warning.remedy) == ("signer-lost", "the text", "a hint")


def test_without_a_signer_only_the_certificates_from_the_signer_cannot_be_renewed(world):
    mesh, etcd = collect(world, "b")
    etcd = replace(etcd, lost_signer="a")
    later = world.net.clock.now() + timedelta(days=360)
    hints = {
        warning.subject: warning.remedy
        for warning in warnings(world.spec("b"), mesh, etcd, later)
        if warning.code == "certificate-ends"
    }
    assert hints.keys() == {"intermediate", "server", "member", "client"}
    need_signer = {kind for kind, hint in hints.items() if "`keel mesh replace a" in hint}
    assert need_signer == {"intermediate", "server"}


@pytest.mark.parametrize(
    ("alarm", "command"), [("NOSPACE", "keel mesh etcd defrag"), ("CORRUPT", "keel mesh etcd tend")]
)
def test_the_hint_for_an_alarm_of_a_former_member_clears_that_alarm(world, alarm, command):
    mesh, etcd = collect(world, "a")
    etcd = replace(etcd, status=replace(etcd.status, alarms=((7, Alarm(alarm)),)))
    (warning,) = warnings(world.spec("a"), mesh, etcd, world.net.clock.now())
    assert f"`{command}`" in warning.remedy


def test_a_blocked_signer_is_not_said_to_be_down(world):
    world.off("a")
    world.sync("b")
    world.net.clock.sleep(60)
    (down,) = (warning for warning in warned(world, "b") if warning["code"] == "member-down")
    assert "no node can join etcd" in down["text"]
    trust = with_block(
        world.loaded("b").trust, world.loaded("a").key, why="", now=world.net.clock.now()
    )
    store.save_trust(world.host("b"), trust)
    (blocked,) = (warning for warning in warned(world, "b") if warning["code"] == "member-blocked")
    assert "This member is the signer" in blocked["text"]
    assert "no node can join etcd" not in blocked["text"]


@pytest.mark.simulated_hours
def test_a_former_signer_is_not_told_to_destroy_the_last_copy_of_the_root_key(tmp_path):
    world = three_voters(tmp_path, has_key=False)
    export = signer_kit.export(world)
    signer_kit.gone(world)
    signer_kit.replace(world, "b", export)
    signer_kit.rounds(world, "bc", 3)
    world.boot("a")
    signer_kit.rounds(world, "abc", 3)
    assert "signer-moved" in codes(world, "a")
    world.off("b")
    vote_out(world, "b", "ac")
    assert "signer-lost" in codes(world, "a")
    assert "signer-moved" not in codes(world, "a")


def test_a_node_that_blocks_its_only_other_member_is_not_said_to_be_alone(fresh):
    fresh.mesh("ab", mode="cloud")
    typed(fresh, "b", "mesh remove a")
    assert typed(fresh, "b", "network confirm")[0] == 6
    _, out, _ = typed(fresh, "b", "mesh status")
    assert "a is blocked on this node, but is still a member" in out
    assert out.startswith("There is no etcd cluster. Needs attention. 1 of 2 members up.")
    assert "\na     blocked  none " in out
