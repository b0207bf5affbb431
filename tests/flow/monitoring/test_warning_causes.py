"""Warnings that are not critical, on whole nodes: each test causes the fault, finds the warning in
status, follows the hint, and sees the warning clear."""

from datetime import timedelta

import pytest

from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import PeerError
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.rotation.rotation_kit import until
from tests.flow.growing import days, three_in_a_cluster
from tests.flow.held import codes
from tests.flow.monitoring.warning_causes_kit import hint_of, type_hint
from tests.flow.network.pending_change_kit import edit, over_ssh
from tests.flow.replace.replace_kit import join

pytestmark = pytest.mark.simulated_hours

world = given(three_in_a_cluster)


def test_a_member_that_stops_answering_is_suspect(fresh):
    fresh.mesh("ab", mode="cloud")
    assert codes(fresh) == []
    fresh.net.cut("a", "b")
    assert codes(fresh) == ["member-suspect"]
    fresh.net.heal()
    fresh.net.clock.sleep(30)
    assert codes(fresh) == []


def test_a_clock_that_is_ahead_is_reported_by_both_members(fresh):
    fresh.mesh("ab", mode="cloud")
    clock = fresh.net.nodes["b"].clock
    clock.wrong_by = timedelta(minutes=2)
    assert codes(fresh, "a") == codes(fresh, "b") == ["clock-off"]
    clock.wrong_by = timedelta()
    assert codes(fresh, "a") == codes(fresh, "b") == []


def test_two_nodes_of_one_name_join_separated_parts_of_the_mesh(fresh):
    fresh.mesh("ab", spare="cd", mode="cloud")
    edit(fresh, "d", "name: d", "name: c")
    fresh.net.partition("ac", "bd")
    fresh.admit("c", "a")
    fresh.admit("d", "b")
    fresh.net.heal()
    fresh.timers(rounds=2)
    assert codes(fresh) == ["name-twice", "name-twice"]
    fresh.leave("d")
    edit(fresh, "d", "name: c", "name: d")
    fresh.admit("d", "b")
    fresh.timers()
    assert codes(fresh) == []


def test_a_spec_is_copied_with_its_endpoint(fresh):
    """The address is a global one, because private addresses may repeat across sites."""
    fresh.mesh("abc", mode="cloud")
    copied = "port: 51820, endpoints: ['192.0.1.1:51820']"
    for name in "bc":
        edit(fresh, name, "port: 51820", copied)
        assert typed(fresh, name, "spec apply")[0] == 0
    fresh.timers()
    assert codes(fresh) == ["endpoint-twice"]
    edit(fresh, "c", copied, "port: 51820")
    type_hint(fresh, "a", "endpoint-twice", "spec apply", on="c")
    fresh.timers()
    assert codes(fresh) == []


def test_the_confirmation_of_a_join_is_lost(fresh):
    fresh.mesh("a", spare="b", mode="cloud")
    token = fresh.invite("a")
    fresh.net.lose("request", source="b", path="/v1/hello", count=999)
    with pytest.raises(PeerError):
        fresh.join("b", token)
    assert "join-unconfirmed" in codes(fresh, "b")
    fresh.net.losses.clear()
    type_hint(fresh, "b", "join-unconfirmed", "mesh sync")
    assert codes(fresh, "b") == []


@pytest.mark.parametrize("command", ["network confirm", "network undo"])
def test_a_change_to_the_path_of_the_operators_session_waits(fresh, command):
    fresh.mesh("ab", mode="cloud")
    over_ssh(fresh, "a", fresh.loaded("b").address)
    edit(fresh, "a", "port: 51820", "port: 51820, mtu: 1300")
    typed(fresh, "a", "spec apply")
    assert codes(fresh) == ["window-open"]
    type_hint(fresh, "a", "window-open", command)
    assert codes(fresh) == []


def test_etcd_is_starting_while_systemd_waits_for_it(world):
    """systemd reports the unit as activating until etcd serves."""
    units = world.net.nodes["c"].units
    units.stop(ETCD_UNIT)
    unit = units.unit(ETCD_UNIT)
    unit.active = unit.comes_up = True
    assert codes(world, "c") == ["etcd-starting"]
    unit.comes_up = False
    units.restart(ETCD_UNIT)
    assert codes(world, "c") == []


def test_a_cluster_that_lost_its_third_voter_has_no_fault_tolerance(world):
    world.leave("c")
    world.timers("a", "b")
    assert codes(world) == ["etcd-no-fault-tolerance"]
    join(world, "d", type_hint(world, "a", "etcd-no-fault-tolerance", "mesh invite").strip())
    world.timers("a", "b", "d", seconds=7.0, rounds=2)
    assert codes(world) == []


def test_a_member_that_is_off_holds_up_a_rotation(world):
    assert typed(world, "a", "mesh etcd rotate-ca start")[0] == 0
    world.off("c")
    world.timers("a", "b")
    assert "rotation-waits" not in codes(world)
    world.timers("a", "b", seconds=1800, rounds=3)
    assert "c: no answer" in type_hint(world, "a", "rotation-waits", "mesh etcd rotate-ca")
    world.boot("c")
    until(world, RotationPhase.SWITCHED)
    assert "rotation-waits" not in codes(world)


@pytest.mark.parametrize("command", ["drop-old", "rollback"])
def test_a_rotation_is_left_open_for_a_week(world, command):
    assert typed(world, "a", "mesh etcd rotate-ca start")[0] == 0
    until(world, RotationPhase.SWITCHED)
    assert "rotation-open" not in codes(world)
    days(world, 8)
    world.timers()
    if command == "drop-old":
        type_hint(world, "a", "rotation-open", "mesh etcd rotate-ca drop-old")
    else:  # A rollback can be refused, so the hint names the command that checks and offers it.
        assert "`keel mesh etcd rotate-ca`" in hint_of(world, "a", "rotation-open")
        _, _, hints = typed(world, "a", "mesh etcd rotate-ca")
        assert any("`keel mesh etcd rotate-ca rollback`" in hint for hint in hints)
        assert typed(world, "a", "mesh etcd rotate-ca rollback")[0] == 0
    until(world, RotationPhase.IDLE)
    assert "rotation-open" not in codes(world)


def test_the_crl_gets_old_while_the_signer_is_off(world):
    world.off("a")
    days(world, 25)
    world.timers("b", "c")
    assert "crl-old" not in codes(world, "b")
    days(world, 6)
    world.timers("b", "c")
    type_hint(world, "b", "crl-old", "mesh etcd signer")
    world.boot("a")
    world.timers(rounds=3)
    assert "crl-old" not in codes(world, "b")
