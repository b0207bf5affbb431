"""The passes that the worker runs in its own process, without systemd."""

import threading

import pytest

from keel.entrypoints.worker import InProcessUnits, Job, with_jobs
from keel.places.unit_names import CHANNEL_SOCKET, SYNC_UNIT, TEND_UNIT
from keel.results.errors import Refused
from tests.fakes.effects import Effects
from tests.fakes.machine import FakeUnits
from tests.flow.world import World

PATIENCE = 10.0


class Gate:
    """A pass that signals its start, and blocks until the test releases it."""

    def __init__(self):
        self.begun = threading.Semaphore(0)
        self.go_on = threading.Semaphore(0)
        self.ran = 0

    def __call__(self):
        self.begun.release()
        assert self.go_on.acquire(timeout=PATIENCE)
        self.ran += 1

    def until_begun(self):
        return self.begun.acquire(timeout=PATIENCE)


def wait_for_all(name):
    for thread in threading.enumerate():
        if thread.name == name:
            thread.join(PATIENCE)


def test_requests_during_a_pass_cause_exactly_one_more_pass():
    gate = Gate()
    job = Job("often", gate)
    job.request()
    assert gate.until_begun()
    for _ in range(5):
        job.request()
    gate.go_on.release()
    assert gate.until_begun()
    gate.go_on.release()
    wait_for_all("often")
    assert gate.ran == 2


def test_the_worker_is_busy_from_the_request_to_the_end_of_the_pass(real):
    gate = Gate()
    units = units_with(real, gate)
    assert not units.busy()
    units.start(TEND_UNIT, block=False)  # returns at once
    assert units.busy()
    assert gate.until_begun()
    assert units.busy()
    gate.go_on.release()
    wait_for_all("here")
    assert not units.busy()


def test_a_failed_pass_is_logged_and_the_next_pass_runs(capsys):
    def fail():
        raise Refused("no-way", "it could not be", "try again")

    job = Job("failing", fail)
    for _ in range(2):
        job.request()
        wait_for_all("failing")
    assert capsys.readouterr().err.count("it could not be") == 2


@pytest.fixture
def real():
    return FakeUnits(Effects())


def units_with(real, run):
    return InProcessUnits(real, {TEND_UNIT: Job("here", run)})


def test_a_blocking_start_goes_through_systemd(real):
    units_with(real, lambda: None).start(TEND_UNIT)
    assert real.unit(TEND_UNIT).starts == 1


def test_a_pass_runs_in_the_worker_and_other_units_go_through_systemd(real):
    ran: list[str] = []
    warm = units_with(real, lambda: ran.append("tend"))
    warm.enable(CHANNEL_SOCKET)
    warm.start(TEND_UNIT, CHANNEL_SOCKET, block=False)
    wait_for_all("here")
    assert (ran, real.unit(TEND_UNIT).starts) == (["tend"], 0)
    assert (real.unit(CHANNEL_SOCKET).starts, real.enabled()) == (1, {CHANNEL_SOCKET})


def lose_the_drop_in(world):
    world.host("a").paths.etcd_drop_in.unlink()


def switch_b_off(world):
    world.off("b")


@pytest.mark.parametrize(
    ("unit", "name", "cause_work", "said"),
    [
        (
            TEND_UNIT,
            "tend",
            lose_the_drop_in,
            "Local etcd: brought etcd's files and unit up to date",
        ),
        (SYNC_UNIT, "sync", switch_b_off, "Could not synchronize with any member.\nkeel: b: "),
    ],
    ids=["tend", "sync"],
)
def test_the_worker_runs_a_pass_and_logs_its_work(unit, name, cause_work, said, tmp_path, capsys):
    world = World(tmp_path)
    world.node("a")
    world.node("b")
    world.create("a")
    world.admit("b")
    world.timers()
    cause_work(world)
    host, units = with_jobs(world.host("a"))
    starts = world.net.nodes["a"].units.unit(unit).starts
    host.units.start(unit, block=False)
    wait_for_all(name)
    assert not units.busy()
    assert said in capsys.readouterr().err
    assert world.net.nodes["a"].units.unit(unit).starts == starts
