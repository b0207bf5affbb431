"""A tend runs a list of steps. A step that fails does not stop the other steps."""

import re
from contextlib import ExitStack
from functools import partial

import pytest

from keel.mesh.etcdstate import Queued, Wanted, enqueue, files
from keel.mesh.node.tend_steps import SNAPSHOT, WITH_ETCD
from keel.mesh.reconcile import tend
from keel.places.unit_names import FAST_TIMER
from keel.results.errors import LockHeld
from keel.results.outcome import Result, done
from keel.values.record_types import replace
from tests.fakes.machine import FakeUnits
from tests.flow.commands import typed
from tests.flow.growing import three_voters
from tests.flow.monitoring.alerting_kit import break_start
from tests.flow.world import World

GARBAGE = b"-----BEGIN"


@pytest.fixture
def world(tmp_path):
    made = World(tmp_path)
    made.node("a")
    made.create("a")
    made.settle()
    return made


def results(world):
    return {one.name: one.result for one in world.tend("a")}


def test_every_step_reports_one_line_in_the_listed_order(world):
    steps = world.tend("a")
    assert [one.name for one in steps] == [step.name for step in WITH_ETCD]
    assert all(one.text and "\n" not in one.text for one in steps)


def test_the_etcd_step_describes_the_state_of_the_local_etcd(world):
    def step_text():
        return {one.name: one.text for one in world.tend("a")}["etcd"]

    assert step_text() == "brought etcd's files and unit up to date"
    assert step_text() == "this node is not in an etcd cluster yet"
    for name in "bc":
        world.node(name)
        world.join(name, world.invite("a"))
    world.settle()
    world.tend("a")  # installs the certificate for the client port
    assert step_text() == "etcd is running as a member of the cluster"


def test_a_failed_step_is_recorded_until_it_works_and_stops_no_other_step(world):
    place = break_start(world)
    found = results(world)
    assert found["etcd"] is Result.FAILED
    assert found["lived"] is Result.NOTHING
    (kept,) = [f for f in files.load_failures(world.host("a")).entries if f.subject == "etcd"]
    assert kept.code == "etcd-state-older"
    place.unlink()
    assert results(world)["etcd"] is Result.DONE
    assert not files.load_failures(world.host("a")).entries


class OddUnits(FakeUnits):
    """A systemd adapter that raises an unexpected exception."""

    def state(self, unit):
        raise ValueError("with a secret in it")


def test_a_bug_in_a_step_is_recorded_with_its_location_and_stops_no_other_step(world):
    host = replace(world.host("a"), units=OddUnits(world.net.nodes["a"].effects))
    steps = tend.tend(host)
    found = {one.name: one for one in steps}
    assert found["etcd"].result is Result.FAILED
    assert found["lived"].result is Result.NOTHING
    (kept,) = [f for f in files.load_failures(host).entries if f.subject == "etcd"]
    assert kept.code == "internal"
    assert re.fullmatch(r"a bug in keel: ValueError at .*test_tend\.py:\d+", kept.text)


def test_only_the_latest_failure_of_a_step_is_recorded(world):
    place = break_start(world)
    world.tend("a")
    place.unlink()
    host = replace(world.host("a"), units=OddUnits(world.net.nodes["a"].effects))
    tend.tend(host)
    kept = [f for f in files.load_failures(host).entries if f.subject == "etcd"]
    assert [f.code for f in kept] == ["internal"]


class ShowsOnceMore(dict[str, bytes]):
    """The certificates that etcd presents in one more handshake, which first calls `wait`."""

    def __init__(self, shown, wait):
        super().__init__(shown)
        self._wait = wait

    def get(self, key, default=None):
        if key in self:
            self._wait()
        return self.pop(key, default)


@pytest.mark.parametrize(("seconds", "came_to"), [(0, Result.NOTHING), (60, Result.FAILED)])
def test_a_pass_that_changed_something_runs_another_round_if_there_is_time(
    tmp_path, seconds, came_to
):
    """The result omits a failure that the second round fixed, and keeps the first round's work."""
    world = three_voters(tmp_path)
    world.join("d", world.invite("a"))
    wait = partial(world.net.clock.sleep, seconds)
    world.etcd.stuck = ShowsOnceMore({"a": b"another certificate"}, wait)
    found = {one.name: one for one in world.tend("a")}
    assert found["membership"].text.startswith("added d as a learner")
    assert found["served"].result is came_to


def test_a_change_that_a_later_round_repeats_is_reported_once(world, monkeypatch):
    texts = iter(("signed", "started", "started"))
    monkeypatch.setitem(tend.ACTIONS, SNAPSHOT, lambda _: done(next(texts), is_open=True))
    assert {one.name: one.text for one in world.tend("a")}["snapshot"] == "signed; started"


def test_two_passes_never_run_at_once(world):
    host = world.host("a")
    with (
        host.locks.hold(host.paths.tend_lock, what="the etcd state"),
        pytest.raises(LockHeld),
    ):
        world.tend("a")


@pytest.mark.parametrize(
    ("seconds", "by_timer", "status"), [(20, False, 0), (600, False, 5), (20, True, 5)]
)
def test_only_a_typed_tend_waits_for_a_running_pass(world, seconds, by_timer, status):
    host = world.host("a")
    host.units.unit(FAST_TIMER).active = by_timer
    with ExitStack() as running:
        running.enter_context(host.locks.hold(host.paths.tend_lock, what="the etcd state"))
        world.net.clock.after(seconds, running.close)
        assert typed(world, "a", "mesh etcd tend")[0] == status


def test_work_that_arrives_at_the_end_of_a_pass_restarts_the_fast_timer(world):
    """systemd ignores the start of a running unit, so the tend must restart the fast timer."""
    host = world.host("a")

    def comes():
        wish = Queued(
            what=Wanted.RELAY, subject=world.loaded("a").key, since=host.clock.now(), why="it came"
        )
        files.save_queue(host, enqueue(files.load_queue(host), wish))

    world.net.nodes["a"].units.unit(FAST_TIMER).active = True
    world.net.nodes["a"].units.on_stop[FAST_TIMER] = comes
    world.tend("a")
    assert world.net.nodes["a"].units.unit(FAST_TIMER).active


def test_a_damaged_list_of_failures_stops_no_step_and_is_rewritten(world):
    host = world.host("a")
    break_start(world)
    host.paths.etcd_failures.write_bytes(GARBAGE)
    found = results(world)
    assert [*found] == [step.name for step in WITH_ETCD]
    failed = {name for name, result in found.items() if result is Result.FAILED}
    assert "etcd" in failed
    assert {one.subject for one in files.load_failures(host).entries} == failed
