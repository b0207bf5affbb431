"""A pass of the tend: a list of steps behind boundaries of their own."""

import re
from functools import partial

import pytest

from keel.errors import LockHeld
from keel.mesh.etcdstate import Queued, Wanted, enqueue, files
from keel.mesh.reconcile import tend
from keel.outcome import Result
from keel.unit_names import FAST_TIMER
from tests.fakes.machine import FakeUnits
from tests.flow.growing import three_voters
from tests.flow.monitoring.alerting_kit import break_start
from tests.flow.world import World
from tests.records import replace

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


def test_every_step_says_one_sentence_in_the_order_of_the_list(world):
    steps = world.tend("a")
    assert [one.name for one in steps] == list(tend.STEPS)
    assert set(tend.STEPS) >= {  # programs know these from the JSON of the last release
        *("memory", "credentials", "claims", "renewal", "revocation", "crl", "birth", "etcd"),
        *("served", "superseded", "relay", "expulsion", "membership", "replacement", "place"),
        *("lived", "alerts"),
    }
    assert all(one.text and "\n" not in one.text for one in steps)


def test_a_pass_says_in_words_how_far_this_nodes_etcd_is(world):
    def step_text():
        return {one.name: one.text for one in world.tend("a")}["etcd"]

    assert step_text() == "no etcd runs here yet"
    for name in "bc":
        world.node(name)
        world.join(name, world.invite("a"))
    world.settle()
    assert step_text() == "etcd runs here as a member of the cluster"


def test_a_step_that_fails_is_kept_until_it_works_and_stops_no_other(world):
    place = break_start(world)
    found = results(world)
    assert found["etcd"] is Result.FAILED
    assert found["lived"] is Result.NOTHING
    (kept,) = [f for f in files.load_failures(world.host("a")).entries if f.subject == "etcd"]
    assert kept.code == "etcd-state-older"
    place.unlink()
    assert results(world)["etcd"] is Result.NOTHING
    assert not files.load_failures(world.host("a")).entries


class OddUnits(FakeUnits):
    """systemd as nobody thought of it."""

    def state(self, unit):
        raise ValueError("with a secret in it")


def test_a_bug_in_a_step_is_kept_by_its_place_and_stops_no_other(world):
    host = replace(world.host("a"), units=OddUnits(world.net.nodes["a"].effects))
    steps = tend.tend(host)
    found = {one.name: one for one in steps}
    assert found["etcd"].result is Result.FAILED
    assert found["lived"].result is Result.NOTHING
    (kept,) = [f for f in files.load_failures(host).entries if f.subject == "etcd"]
    assert kept.code == "internal"
    assert re.fullmatch(r"a bug in keel: ValueError at .*test_tend\.py:\d+", kept.text)


def test_a_step_that_fails_differently_is_kept_once(world):
    place = break_start(world)
    world.tend("a")
    place.unlink()
    host = replace(world.host("a"), units=OddUnits(world.net.nodes["a"].effects))
    tend.tend(host)
    kept = [f for f in files.load_failures(host).entries if f.subject == "etcd"]
    assert [f.code for f in kept] == ["internal"]


class ShowsOnceMore(dict[str, bytes]):
    """What etcd still shows at one more handshake, which takes so long."""

    def __init__(self, shown, wait):
        super().__init__(shown)
        self._wait = wait

    def get(self, key, default=None):
        if key in self:
            self._wait()
        return self.pop(key, default)


@pytest.mark.parametrize(("seconds", "came_to"), [(0, Result.NOTHING), (60, Result.FAILED)])
def test_a_pass_that_did_something_goes_round_again_if_there_is_time(tmp_path, seconds, came_to):
    """What failed the first time is told no more once it works, and what was done still is."""
    world = three_voters(tmp_path)
    world.join("d", world.invite("a"))
    wait = partial(world.net.clock.sleep, seconds)
    world.etcd.stuck = ShowsOnceMore({"a": b"another certificate"}, wait)
    found = {one.name: one for one in world.tend("a")}
    assert found["membership"].text.startswith("d is a learner now")
    assert found["served"].result is came_to


def test_two_passes_are_never_at_work_at_once(world):
    host = world.host("a")
    with (
        host.locks.hold(host.paths.tend_lock, what="the tend"),
        pytest.raises(LockHeld),
    ):
        world.tend("a")


def test_what_comes_while_a_pass_ends_is_not_left_to_the_slow_timer(world):
    """Its kick met a running unit: the fast timer that was just stopped starts again."""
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


def test_a_damaged_list_of_failures_stops_no_step_and_is_begun_again(world):
    host = world.host("a")
    break_start(world)
    host.paths.etcd_failures.write_bytes(GARBAGE)
    found = results(world)
    assert [*found] == list(tend.STEPS)
    failed = {name for name, result in found.items() if result is Result.FAILED}
    assert "etcd" in failed
    assert {one.subject for one in files.load_failures(host).entries} == failed
