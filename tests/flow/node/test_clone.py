"""A copy of a member's disk boots while the original is running."""

import pytest

from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.etcd.cluster.member_replacement_kit import recover, whole_again
from tests.flow.growing import FOUNDERS, three_voters
from tests.flow.held import codes, warned
from tests.flow.node.clone_kit import (
    ELSEWHERE,
    boot_copy,
    give_tunnel,
    plug_card,
    reboot,
    take_turns,
)

pytestmark = pytest.mark.simulated_hours
world = given(three_voters)


def test_a_copied_member_creates_no_invite_because_its_copy_would_cancel_that(world):
    boot_copy(world, "b")
    take_turns(world, "b", 1)
    assert document(world, "b", "mesh invite")[1]["rule"] == "machine-copied"
    assert document(world, "a", "mesh invite")[0] == 0


@pytest.mark.parametrize("name", ["b", "a"], ids=["a voter", "the signer"])
def test_every_member_warns_until_the_copy_is_shut_down(world, name):
    boot_copy(world, name)
    take_turns(world, name, 1)
    for _ in range(8):
        assert all("clone" in codes(world, one) for one in (*FOUNDERS, "x"))
        assert "x" not in world.etcd.processes
        take_turns(world, name, 1)
    assert "this machine is a copy" in str(warned(world, "x"))
    world.off("x", seconds=0.0)
    world.net.heal()
    world.timers(*FOUNDERS, rounds=8)
    assert world.formed(FOUNDERS)
    assert {code for one in FOUNDERS for code in codes(world, one)} <= {"signer-unexported"}


def test_a_copy_of_a_member_without_etcd_is_detected_too(fresh):
    fresh.mesh(FOUNDERS, mode="cloud")
    boot_copy(fresh, "b")
    take_turns(fresh, "b", 1)
    assert all("clone" in codes(fresh, one) for one in FOUNDERS)


def test_the_original_warns_as_soon_as_a_ping_brings_one_record_of_the_copy(world):
    boot_copy(world, "b")
    give_tunnel(world, "b", "x")
    codes(world, "a")  # the status pings b
    assert "clone" in codes(world, "b")


def test_a_copy_that_is_kept_instead_of_the_original_gets_new_data(world):
    boot_copy(world, "b")
    take_turns(world, "b", 2)
    assert document(world, "x", "mesh etcd recover")[1]["rule"] == "machine-copied"
    world.off("b", seconds=0.0)
    world.net.heal()
    world.timers(*"axc", rounds=8)
    assert "x" not in world.etcd.processes
    assert "restored" in codes(world, "x")
    recover(world, "x")
    world.timers(*"axc", seconds=7.0, rounds=8)
    assert world.formed("axc")


def test_an_original_whose_etcd_is_behind_its_copy_is_replaced(world):
    """A copy with the same MAC address, on another network, is allowed to start etcd."""
    for node in (world.net.nodes["b"], world.node("x")):
        plug_card(node, "52:54:00:00:00:01")
    world.timers(*FOUNDERS, seconds=3600.0, rounds=2)
    boot_copy(world, "b")
    assert "x" in world.etcd.processes
    world.timers("x", "a", "c")
    take_turns(world, "b", 2)
    assert all("clone" in codes(world, one) for one in FOUNDERS)
    world.off("x", seconds=0.0)
    world.net.heal()
    world.timers(*FOUNDERS)
    assert "restored" in codes(world, "b")
    world.net.nodes["b"].units.stop(UNIT)
    recover(world, "b")
    whole_again(world, "b")


def test_a_disk_that_moved_to_another_machine_serves_after_five_minutes(world):
    world.net.nodes["b"].move(ELSEWHERE)
    reboot(world, "b")
    assert "b" not in world.etcd.processes
    assert "wait five minutes" in str(warned(world, "b"))
    world.timers(*FOUNDERS, rounds=6)
    assert world.formed(FOUNDERS)
    assert "clone" not in codes(world)
    reboot(world, "b")
    assert "b" in world.etcd.processes


def test_a_reboot_with_a_new_ip_address_is_no_clone_and_waits_for_nothing(world):
    plug_card(world.net.nodes["b"], "52:54:00:00:00:01")
    world.timers(*FOUNDERS, seconds=3600.0, rounds=2)
    world.net.nodes["b"].move(ELSEWHERE)
    reboot(world, "b")
    assert "b" in world.etcd.processes
    world.timers(*FOUNDERS, rounds=2)
    assert not any("clone" in codes(world, one) for one in FOUNDERS)


def test_a_moved_disk_that_reaches_no_member_serves_after_its_link_returns(world):
    world.net.nodes["b"].move(ELSEWHERE)
    world.net.partition("b", "ac")
    reboot(world, "b")
    assert "b" not in world.etcd.processes
    world.net.heal()
    world.timers(*FOUNDERS, rounds=8)
    assert world.formed(FOUNDERS)
