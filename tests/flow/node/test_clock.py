"""A node signs and starts nothing while its clock differs from most members' clocks."""

from datetime import timedelta

import pytest

from keel.cli import doctor
from keel.mesh.etcd.ca import enrol, signing
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcdstate import files
from keel.mesh.node import clock_check
from keel.mesh.node.clock_check import (
    clock_is_off,
    clock_is_unconfirmed,
    judge_clock,
    load_highest_time,
    save_highest_time,
)
from keel.results.errors import Refused
from keel.results.outcome import Result
from tests.flow.arranged import arranged, given
from tests.flow.world import World
from tests.raises import raises

WRONG = timedelta(minutes=10)


@given
@arranged
def world(scratch):
    """Three members. The units that the third join started have not run yet."""
    world = World(scratch)
    world.mesh("ab", spare="c")
    world.join("c", world.invite("a"))
    return world


def set_clock(world, name, wrong_by):
    world.net.nodes[name].clock.wrong_by = wrong_by
    world.sync(name)


def until_bootstrapped(world):
    for _ in range(6):
        world.settle()
        for name in "abc":
            world.tend(name)
        world.net.clock.sleep(5)
    (cluster,) = world.etcd.births()
    return len(cluster.voters())


@pytest.mark.parametrize("wrong_by", [WRONG, -WRONG], ids=["ahead", "behind"])
def test_a_signer_starts_no_bootstrap_until_its_clock_is_correct(world, wrong_by):
    set_clock(world, "a", wrong_by)
    waits = world.tend_step("a", "birth")
    assert (waits.result, waits.waiting[0].waiting_for) == (Result.WAITING, "a correct clock")
    assert files.load_cluster(world.host("a")).formation is None
    world.net.nodes["a"].clock.wrong_by = timedelta()
    assert world.tend_step("a", "birth").result is Result.DONE
    assert until_bootstrapped(world) == 3


def test_a_member_starts_no_etcd_until_its_clock_is_correct(world):
    world.settle()
    started = set(world.etcd.processes)
    host = world.host("b")
    host.units.stop("etcd.service")
    set_clock(world, "b", WRONG)
    waits = world.tend_step("b", "etcd")
    assert (waits.result, waits.waiting[0].waiting_for) == (Result.WAITING, "a correct clock")
    assert "b" not in world.etcd.processes
    world.net.nodes["b"].clock.wrong_by = timedelta()
    assert until_bootstrapped(world) == 3
    assert started <= set(world.etcd.processes)


def test_a_signer_with_a_wrong_clock_grants_nothing(world):
    set_clock(world, "a", WRONG)
    with raises(Refused, "clock-off"):
        enrol.grant_self(world.host("a"), world.loaded("a"))
    world.net.nodes["a"].clock.wrong_by = timedelta()
    enrol.grant_self(world.host("a"), world.loaded("a"))


def test_the_confirmation_of_a_join_confirms_the_joiners_clock(world):
    """Otherwise a joiner without NTP would get its first certificate only after its first sync."""
    assert not clock_is_unconfirmed(world.host("c"), world.loaded("c"))
    assert clock_check.explain_clock(world.host("c"))[0] == ""


def test_a_repeated_join_keeps_the_clock_offsets_of_the_last_sync(world):
    token = world.invite("a")
    world.node("d")
    world.join("d", token)
    for name in "bcd":
        world.sync(name)
    heard = judge_clock(world.host("d")).heard
    world.join("d", token)
    assert judge_clock(world.host("d")).heard == heard == 3


# --- the only member of a mesh

YEAR = timedelta(days=365)


@given
@arranged
def alone(scratch):
    """The only member of a mesh. NTP has synchronized its clock."""
    world = World(scratch)
    node = world.node("a")
    node.machine.ntp = True
    world.create("a")
    world.sync("a")
    return world


def highest(world, name):
    """Return the age of the latest confirmed time, measured by a correct clock."""
    found = load_highest_time(world.host(name))
    return None if found is None else world.net.clock.now() - found.time


def test_a_lone_node_signs_nothing_before_a_time_that_it_has_seen(alone):
    alone.net.nodes["a"].clock.wrong_by = -YEAR
    alone.net.nodes["a"].machine.ntp = False
    with raises(Refused, "clock-off") as caught:
        enrol.grant_self(alone.host("a"), alone.loaded("a"))
    assert "keel mesh doctor" in caught.value.remedy()
    alone.net.nodes["a"].clock.wrong_by = timedelta()
    enrol.grant_self(alone.host("a"), alone.loaded("a"))


def test_the_confirmed_time_is_saved_every_five_minutes_and_never_lowered(alone):
    assert highest(alone, "a") == timedelta()
    alone.net.clock.sleep(299)
    alone.sync("a")
    assert highest(alone, "a") == timedelta(seconds=299)
    alone.net.clock.sleep(1)
    alone.sync("a")
    assert highest(alone, "a") == timedelta()
    alone.net.nodes["a"].clock.wrong_by = -YEAR
    alone.sync("a")
    assert highest(alone, "a") == timedelta()


def test_the_operator_may_accept_the_clock_of_a_lone_node(alone):
    node = alone.net.nodes["a"]
    node.machine.ntp = False
    node.clock.wrong_by = -YEAR
    why, remedy = clock_check.explain_clock(alone.host("a"))
    assert "which was confirmed earlier" in why
    assert "--accept-clock" in remedy
    clock_check.accept_clock(alone.host("a"))
    assert clock_check.explain_clock(alone.host("a")) == ("", "")
    assert highest(alone, "a") == YEAR
    assert not clock_is_off(alone.host("a"))


def test_a_damaged_time_file_is_rewritten_once_ntp_confirms_the_clock(alone):
    node = alone.net.nodes["a"]
    node.paths.clock.write_bytes(b"")
    node.machine.ntp = False
    assert highest(alone, "a") is None
    with raises(Refused, "clock-off"):
        alone.invite("a")
    alone.sync("a")
    assert highest(alone, "a") is None
    assert not clock_is_off(alone.host("a"))
    node.machine.ntp = True
    alone.sync("a")
    assert highest(alone, "a") == timedelta()


def test_a_clock_that_the_members_contradict_is_not_accepted(world):
    set_clock(world, "b", WRONG)
    before = load_highest_time(world.host("b"))
    assert "from the clock of the only member" in clock_check.explain_clock(world.host("b"))[0]
    with raises(Refused, "clock-contradicted"):
        clock_check.accept_clock(world.host("b"))
    assert load_highest_time(world.host("b")) == before


def test_the_operator_may_overrule_members_that_have_died_with_wrong_clocks(world):
    for name in "ac":
        set_clock(world, name, WRONG)
    world.sync("b")
    for name in "ac":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(600)
    world.sync("b")
    with raises(Refused, "clock-off"):
        world.invite("b")
    assert "--accept-clock" in clock_check.explain_clock(world.host("b"))[1]
    clock_check.accept_clock(world.host("b"))
    assert clock_check.explain_clock(world.host("b")) == ("", "")
    world.invite("b")


@pytest.mark.parametrize("accept", [False, True])
def test_doctor_reports_a_wrong_clock_unless_it_is_accepted(alone, accept):
    node = alone.net.nodes["a"]
    node.machine.ntp = False
    node.clock.wrong_by = -YEAR
    report = doctor.doctor.run(alone.host("a"), check=False, accept_clock=accept)
    document: dict[str, dict[str, object]] = report.document  # type: ignore[assignment]
    assert document["clock"]["right"] is accept
    assert ("(clock-wrong)" in report.text) is not accept
    assert ("Accepted" in report.text) is accept
    assert (" keel mesh doctor --accept-clock\n" in report.text) is not accept


# --- flows that check the clock before they issue a certificate


def test_no_leaf_and_no_root_is_made_under_a_wrong_clock(world, tmp_path):
    world.settle()
    set_clock(world, "b", WRONG)
    with pytest.raises(Refused) as leaf:
        local_etcd.issue_leaves(world.host("b"), world.loaded("b"))
    (tmp_path / "other").mkdir()
    other = World(tmp_path / "other")
    node = other.node("z", mode="cloud")
    other.create("z")
    save_highest_time(node.host, other.net.clock.now() + YEAR)
    with pytest.raises(Refused) as root:
        signing.publish_first_root(node.host)
    assert {leaf.value.rule, root.value.rule} == {"clock-off"}


def test_a_signer_begins_no_bootstrap_while_its_network_changes(world):
    host = world.host("a")
    world.open_window("a", "b")
    waits = world.tend_step("a", "birth")
    assert waits.waiting[0].waiting_for == "a pending network change"
    assert files.load_cluster(host).formation is None
    host.files.remove(host.paths.pending_change)
    assert until_bootstrapped(world) == 3
