"""etcd may lose its leader or stop during a snapshot. The next tend retries, and only repeated
interruptions are a warning. A unit that is killed is a warning too."""

import contextlib

import pytest

from keel.mesh.etcd.backup import daily
from keel.places.unit_names import BACKUP_UNIT
from keel.ports import Completed
from keel.results.errors import EtcdError, ProcFailed, Refused
from keel.results.outcome import Result
from tests.flow.arranged import given
from tests.flow.etcd.backup.snapshots_kit import step, taken
from tests.flow.growing import empty_with_a_past
from tests.raises import raises

DAY = 24 * 3600.0
TEND_SECONDS = 300.0
FAILS = Completed(returncode=1, stdout=b"", stderr=b"Error: context deadline exceeded")

world = given(empty_with_a_past)


def cut_off(world):
    """The snapshot is written, but the read that follows it times out."""
    world.net.partition("a", "bc")


def stop_etcd(world):
    """etcdctl fails."""
    world.etcd.processes["a"].published = False


def repair(world):
    world.net.heal()
    world.etcd.processes["a"].published = True


def interrupt(world, fault):
    """Cause the fault as soon as the next snapshot on a has begun."""
    console = world.host("a").console

    def waiting(_):
        del console.waiting
        fault(world)

    console.waiting = waiting


def interrupted_step(world, fault):
    """Run the tend's step, and return the error of the snapshot that the step has started."""
    interrupt(world, fault)
    assert step(world).result is Result.DONE
    repair(world)
    _, error = world.refused.pop()
    return error


@pytest.mark.parametrize(("fault", "error"), [(cut_off, EtcdError), (stop_etcd, ProcFailed)])
def test_the_next_tend_repeats_an_interrupted_snapshot_without_a_warning(world, fault, error):
    world.net.clock.sleep(DAY)
    before = taken(world)
    assert isinstance(interrupted_step(world, fault), error)
    assert taken(world) == before

    world.net.clock.sleep(TEND_SECONDS)
    assert step(world).result is Result.DONE
    assert len(taken(world)) == len(before) + 1
    assert step(world).result is Result.NOTHING


def test_two_interruptions_during_one_repair_are_no_warning(world):
    world.net.clock.sleep(DAY)
    before = taken(world)
    interrupted_step(world, cut_off)
    interrupted_step(world, stop_etcd)

    world.net.clock.sleep(TEND_SECONDS)
    assert step(world).result is Result.DONE
    assert len(taken(world)) == len(before) + 1


def test_interruptions_that_go_on_are_a_warning_and_the_pauses_grow_to_an_hour(world):
    world.net.clock.sleep(DAY)
    world.net.nodes["a"].proc.answers["etcdctl",] = FAILS
    unit = world.net.nodes["a"].units.unit(BACKUP_UNIT)
    attempts, warnings = [], {}
    for minute in range(0, 210, 5):
        starts = unit.starts
        try:
            step(world)
        except Refused as error:
            warnings[minute] = error.rule
        if unit.starts > starts:
            attempts.append(minute)
        world.net.clock.sleep(TEND_SECONDS)
    assert attempts == [0, 5, 10, 20, 40, 80, 140, 200]
    assert warnings == dict.fromkeys(range(10, 210, 5), "snapshot-failed")


def test_the_first_interruption_on_another_day_is_no_warning_either(world):
    for _ in range(2):
        world.net.clock.sleep(DAY)
        interrupted_step(world, cut_off)
        assert step(world).result is Result.DONE


def test_an_interrupted_backup_now_is_repeated_but_is_not_the_daily_snapshot(world):
    host = world.host("a")
    before, marked = taken(world), (host.paths.snapshots / "daily.json").read_bytes()
    interrupt(world, cut_off)
    with pytest.raises(EtcdError):
        daily.take(host, world.spec("a"))
    repair(world)

    assert step(world).result is Result.DONE
    assert len(taken(world)) == len(before) + 1
    assert (host.paths.snapshots / "daily.json").read_bytes() == marked


def test_an_interruption_does_not_end_the_warning_of_another_failure(world):
    machine = world.net.nodes["a"].machine
    machine.free = 0
    with raises(Refused, "snapshot-no-room"):
        daily.take(world.host("a"), world.spec("a"))
    machine.free = 10 << 30
    interrupt(world, cut_off)
    with pytest.raises(EtcdError):
        daily.take(world.host("a"), world.spec("a"))
    repair(world)

    with raises(Refused, "snapshot-failed"):
        step(world)


def test_a_killed_unit_is_a_warning_and_is_started_again(world):
    world.net.clock.sleep(DAY)
    before = taken(world)
    world.net.nodes["a"].units.unit(BACKUP_UNIT).failed = True
    with raises(Refused, "snapshot-failed"):
        step(world)
    assert len(taken(world)) == len(before) + 1
    assert step(world).result is Result.NOTHING


@pytest.mark.parametrize(("seconds", "is_warning"), [(TEND_SECONDS, False), (3600.0, True)])
def test_an_interruption_explains_a_failed_unit_only_for_an_hour(world, seconds, is_warning):
    world.net.clock.sleep(DAY)
    interrupted_step(world, stop_etcd)
    world.net.nodes["a"].units.unit(BACKUP_UNIT).failed = True
    world.net.clock.sleep(seconds)
    with raises(Refused, "snapshot-failed") if is_warning else contextlib.nullcontext():
        step(world)


def test_the_snapshot_before_a_change_clears_the_warning(world):
    machine = world.net.nodes["a"].machine
    machine.free = 0
    with raises(Refused, "snapshot-no-room"):
        daily.take(world.host("a"), world.spec("a"))
    machine.free = 10 << 30

    daily.before_change(world.host("a"))
    assert step(world).result is Result.NOTHING
