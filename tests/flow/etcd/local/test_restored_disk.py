"""The disk counter: how a member counts it, and how the start guard asks other members for it."""

import json
import shutil

import pytest

from keel.mesh.etcd.local import disk_counter
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import catch_up, self_record, store
from keel.mesh.reconcile.start_query import ask_members
from keel.values.record_types import replace
from tests.fakes.etcd import UNIT
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.cluster.reset_kit import reset
from tests.flow.growing import three_with_a_past
from tests.flow.held import codes, warned
from tests.flow.monitoring.status_kit import formed
from tests.flow.replace.replace_kit import die
from tests.flow.world import World


@arranged
def two_members(scratch):
    world = World(scratch)
    world.mesh("ab")
    return world


pair = given(two_members)
three = given(three_with_a_past)


def test_another_member_remembers_the_highest_published_disk_counter(pair):
    assert ask_members(pair.host("b")).remembered_count == 0
    self_record.refresh(pair.host("b"), pair.spec("b"), pair.loaded("b"), lived=7)
    pair.sync("b")
    pair.settle()
    assert ask_members(pair.host("b")).remembered_count == 7


def test_unreachable_members_are_asked_for_a_minute(pair):
    pair.net.cut("a", "b")
    before = pair.net.clock.monotonic()
    assert ask_members(pair.host("b")).is_cut_off
    assert 60 <= pair.net.clock.monotonic() - before < 65


def test_each_start_of_etcd_raises_the_disk_counter_once(world):
    formed(world)
    world.tend("b")
    before = files.load_disk_counter(world.host("b")).counter
    world.tend("b")
    assert files.load_disk_counter(world.host("b")).counter == before
    world.net.nodes["b"].units.restart(UNIT)
    world.net.clock.sleep(20)
    world.tend("b")
    world.tend("b")
    assert files.load_disk_counter(world.host("b")).counter == before + 1


def test_a_start_during_the_count_is_counted_by_the_next_pass(world):
    formed(world)
    world.tend("b")
    world.net.clock.sleep(3600)
    before = files.load_disk_counter(world.host("b")).counter
    host = world.host("b")
    units = world.net.nodes["b"].units

    def and_restarts(address):
        units.restart(UNIT)  # The pass has begun, but has not counted yet.
        world.net.clock.sleep(20)
        return host.etcd_at(address)

    restarts = replace(host, etcd_at=and_restarts)
    disk_counter.count_disk_counter(State(restarts, world.loaded("b")))
    world.tend("b")
    world.tend("b")
    assert files.load_disk_counter(host).counter == before + 2


def test_the_disk_counter_is_counted_once_the_node_has_caught_up(world):
    formed(world)
    world.tend("b")
    world.net.nodes["b"].units.restart(UNIT)
    catch_up.mark_behind(world.host("b"))
    world.net.clock.sleep(20)
    assert {step.name for step in world.tend("b") if step.open} == {"lived"}
    mine = files.load_disk_counter(world.host("b")).counter
    assert ask_members(world.host("b")).remembered_count == mine
    world.sync("b")
    world.tend("b")
    world.sync("b")
    world.settle()
    host = world.host("b")
    assert ask_members(host).remembered_count == mine + 1 == files.load_disk_counter(host).counter


def test_each_hour_raises_the_disk_counter_once(world):
    formed(world)
    world.tend("b")
    before = files.load_disk_counter(world.host("b")).counter
    for seconds, counted in ((3500, 0), (200, 1), (3300, 1), (400, 2)):
        world.net.clock.sleep(seconds)
        world.tend("b")
        world.tend("b")
        assert files.load_disk_counter(world.host("b")).counter == before + counted


def remember_later_age(world, name, *, at):
    """The member's disk had run for two more hours before it was restored."""
    host, node = world.host(name), world.loaded(name)
    age = files.load_disk_counter(host).counter + 2
    record = self_record.due(host, world.spec(name), node, lived=age)
    sealed = node.seal("self", replace(record, counter=record.counter + 20))
    for holder in at:
        store.merge_into(world.host(holder), world.loaded(holder), [sealed])


def start_alone(world, name, *, boots):
    die(world, "abc" if boots else set("abc") - {name})
    if boots:
        world.boot(name)
    else:
        world.net.nodes[name].units.restart(UNIT)


@pytest.mark.parametrize("boots", [True, False], ids=["boot", "restart"])
def test_a_disk_that_knows_of_its_restore_does_not_start_without_the_others(three, boots):
    remember_later_age(three, "c", at="abc")
    start_alone(three, "c", boots=boots)
    assert "c" not in three.etcd.processes
    assert {error.rule for name, error in three.refused if name == "c"} == {"start-restored"}
    assert "restored" in codes(three, "c")


@pytest.mark.parametrize("boots", [True, False], ids=["boot", "restart"])
@pytest.mark.simulated_hours
def test_an_intact_disk_starts_once_another_member_responds(three, boots):
    start_alone(three, "c", boots=boots)
    assert {error.rule for name, error in three.refused if name == "c"} == {"start-alone"}
    assert "c" not in three.etcd.processes
    assert "start the other members" in str(warned(three, "c"))
    three.boot("b")
    three.net.nodes["c"].units.restart(UNIT)
    assert three.etcd.processes.keys() == {"b", "c"}


def test_a_member_that_boots_later_has_the_proof(three):
    remember_later_age(three, "c", at="b")
    start_alone(three, "c", boots=True)
    three.boot("b")
    three.net.nodes["c"].units.restart(UNIT)
    assert three.refused[-1][1].rule == "start-restored"
    assert "c" not in three.etcd.processes


def test_the_proof_of_one_refusal_outlasts_the_member_that_gave_it(three):
    remember_later_age(three, "c", at="ab")
    three.net.nodes["c"].units.restart(UNIT)
    start_alone(three, "c", boots=False)
    assert "c" not in three.etcd.processes


@pytest.mark.simulated_hours
def test_a_member_that_rejoins_after_a_reset_is_no_longer_restored(three):
    remember_later_age(three, "c", at="b")
    die(three, "bc")
    reset(three, "b", "c")
    three.boot("c")
    three.rest(*"ac")
    three.boot("b")
    three.timers(*"abc", rounds=2)
    assert "restored" not in codes(three, "c")


@pytest.mark.simulated_hours
def test_a_restored_disk_that_started_unaware_stays_restored_until_its_recovery(three):
    remember_later_age(three, "c", at="ab")
    three.timers(*"abc", seconds=3700.0, rounds=4)
    assert "restored" in codes(three, "c")
    assert document(three, "c", "mesh etcd restart")[1]["rule"] == "start-restored"
    assert "c" in three.etcd.processes

    three.net.nodes["c"].units.stop(UNIT)
    three.timers("c")
    assert "c" not in three.etcd.processes
    assert typed(three, "c", "mesh etcd recover")[0] == 0
    three.rest(*"abc")
    assert three.formed("abc")
    assert "restored" not in codes(three, "c")


@pytest.mark.simulated_hours
@pytest.mark.parametrize("knows", ["abc", "bc"], ids=["before the reset", "after the reset"])
def test_a_reset_ends_the_restore_whenever_the_proof_arrives(three, knows):
    remember_later_age(three, "a", at=knows)
    die(three, "bc")
    reset(three, "b", "c")
    for name in "bc":
        three.boot(name)
    three.timers(*"abc", rounds=2)
    assert "restored" not in codes(three, "a")
    three.etcd.write_logs()
    three.net.nodes["a"].units.restart(UNIT)
    assert "a" in three.etcd.processes


def snapshot_of_data(world, name):
    """Return a function that takes only the disk with etcd's data back to its present state."""
    disk = world.host(name).paths.etcd_data.parent
    copy = shutil.copytree(disk, world.scratch() / "snapshot")

    def restore():
        shutil.rmtree(disk)
        shutil.copytree(copy, disk)

    return restore


def serve_for_an_hour(world):
    world.net.clock.leap(3600)
    world.timers(*"abc")


def as_release_0_10_wrote(world, name):
    paths = world.host(name).paths
    for path in (paths.etcd_marker, paths.etcd_cluster):
        fields = json.loads(path.read_text())
        fields.pop("data_age", None)
        path.write_text(json.dumps(fields))


@pytest.mark.simulated_hours
@pytest.mark.parametrize("is_old_release", [False, True])
def test_restored_data_does_not_vote_although_keels_state_is_current(three, is_old_release):
    if is_old_release:
        as_release_0_10_wrote(three, "c")
    restore = snapshot_of_data(three, "c")
    serve_for_an_hour(three)
    die(three, "abc")
    restore()
    for name in "bc":
        three.boot(name)
    assert "c" not in three.etcd.processes
    assert {error.rule for name, error in three.refused if name == "c"} == {"start-restored"}
    assert "restored" in codes(three, "c")


def test_data_of_release_0_10_starts(three):
    as_release_0_10_wrote(three, "c")
    die(three, "c")
    three.boot("c")
    assert "c" in three.etcd.processes


def test_recover_replaces_restored_data(three):
    restore = snapshot_of_data(three, "c")
    serve_for_an_hour(three)
    three.net.nodes["c"].units.stop(UNIT)
    restore()
    assert typed(three, "c", "mesh etcd recover")[0] == 0
    three.rest(*"abc")
    three.net.nodes["c"].units.restart(UNIT)
    assert three.formed("abc")
    assert "restored" not in codes(three, "c")


@pytest.mark.parametrize("file", ["marker.json", "cluster.json"])
def test_a_crash_during_the_count_does_not_make_the_data_look_restored(three, file):
    node = three.net.nodes["c"]
    three.net.clock.leap(3600)
    node.effects.crash_on = lambda effect: effect.startswith("disk rename") and file in effect
    assert node.dies(lambda: three.tend("c"))
    die(three, "c")
    three.boot("c")
    assert "c" in three.etcd.processes


def test_the_count_is_not_written_to_a_data_disk_that_has_just_begun_to_hang(three):
    marker = three.host("c").paths.etcd_marker
    three.net.clock.leap(3600)
    three.sync("c")
    three.etcd.hang("c")
    before = marker.read_bytes()
    three.tend("c")
    assert marker.read_bytes() == before
