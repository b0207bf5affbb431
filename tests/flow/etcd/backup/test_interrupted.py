"""etcd may lose its leader or stop during a daily snapshot. The next tend retries, and only a
second failure is a warning."""

import pytest

from keel.errors import EtcdError, ProcFailed, Refused
from keel.mesh.etcd.backup import daily
from keel.outcome import Result
from tests.flow.arranged import given
from tests.flow.etcd.backup.snapshots_kit import step, taken
from tests.flow.growing import three_in_a_cluster
from tests.raises import raises

DAY = 24 * 3600.0
TEND_SECONDS = 300.0

world = given(three_in_a_cluster)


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


def test_a_second_interruption_is_a_warning_and_the_next_attempt_waits(world):
    world.net.clock.sleep(DAY)
    before = taken(world)
    interrupted_step(world, cut_off)
    interrupted_step(world, cut_off)

    world.net.clock.sleep(TEND_SECONDS)
    with raises(Refused, "snapshot-failed"):
        step(world)
    assert taken(world) == before


def test_the_first_interruption_on_another_day_is_no_warning_either(world):
    for _ in range(2):
        world.net.clock.sleep(DAY)
        interrupted_step(world, cut_off)
        assert step(world).result is Result.DONE


def test_an_interrupted_backup_now_is_a_warning_because_no_tend_repeats_it(world):
    interrupt(world, cut_off)
    with pytest.raises(EtcdError):
        daily.take(world.host("a"), world.spec("a"))
    repair(world)
    with raises(Refused, "snapshot-failed"):
        step(world)


def test_the_snapshot_before_a_change_clears_the_warning(world):
    machine = world.net.nodes["a"].machine
    machine.free = 0
    with raises(Refused, "snapshot-no-room"):
        daily.take(world.host("a"), world.spec("a"))
    machine.free = 10 << 30

    daily.before_change(world.host("a"))
    assert step(world).result is Result.NOTHING
