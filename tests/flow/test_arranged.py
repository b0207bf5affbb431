"""A copy of a cached setup behaves like a setup that was just run."""

from tests.cases import cases
from tests.fakes.net import CARRIED
from tests.flow.arranged import arranged
from tests.flow.conftest import MOST, fault
from tests.flow.world import World

runs: list[str] = []


@arranged
def pair(scratch, names="ab"):
    runs.append(names)
    world = World(scratch)
    world.mesh(names, mode="cloud")
    world.timers()
    return world


def below(root):
    return {str(p.relative_to(root)): p.read_bytes() for p in root.rglob("*") if p.is_file()}


def test_copies_are_equal_and_share_nothing(tmp_path):
    runs.clear()
    one, other = pair(tmp_path / "one"), pair(tmp_path / "other")
    assert runs == ["ab"]
    assert below(tmp_path / "one") == below(tmp_path / "other") != {}
    one.leave("b")
    one.net.cut("a", "b")
    one.net.clock.sleep(3600)
    assert other.loaded("b").address in other.peers("a")
    assert not other.net.is_cut("a", "b")
    assert other.net.clock.monotonic() < 3600
    assert below(tmp_path / "other") == below(pair(tmp_path / "third").net.scratch)


def test_a_copy_has_its_own_disks_and_timers(tmp_path):
    pair(tmp_path / "one")
    world = pair(tmp_path / "other")
    node = world.net.nodes["b"]
    assert node.root == tmp_path / "other/b"
    assert node.paths.spec.is_relative_to(node.root)
    world.admit("c", mode="cloud")
    world.timers()
    assert world.agree("abc")
    assert not (tmp_path / "one/c").exists()


def test_the_requests_of_a_cached_setup_do_not_count_against_a_test(tmp_path):
    before = CARRIED.copy()
    world = pair(tmp_path / "first", "abcd")
    assert before == CARRIED
    carried = len(world.net.exchanges)
    world.timers()
    assert CARRIED.total() - before.total() == len(world.net.exchanges) - carried > 0


@cases(
    "sent, markers, fine",
    {
        "fast": (MOST, (), True),
        "not fast, and not marked": (MOST + 1, ("parametrize",), False),
        "marked": (MOST + 1, ("parametrize", "simulated_hours"), True),
        "slow anyway": (MOST + 1, ("slow",), True),
    },
)
def test_a_test_with_many_requests_needs_a_marker(sent, markers, fine):
    assert (fault(sent, markers) == "") == fine


def state(world):
    return below(world.net.scratch), world.net.exchanges, world.loaded("b"), world.etcd.log


def test_worlds_with_the_same_start_share_a_cached_setup(tmp_path):
    one, other = World(tmp_path / "one"), World(tmp_path / "other")
    net, clock = other.net, other.net.clock
    one.mesh("ab")
    before = CARRIED.total()
    other.mesh("ab", spare="")
    assert state(one) == state(other)
    assert (other.net is net, net.clock is clock, CARRIED.total()) == (True, True, before)
    assert other.net.nodes["b"].root == tmp_path / "other/b"
    one.leave("b")
    clock.sleep(60)
    assert other.loaded("b").address in other.peers("a")
    assert clock.monotonic() - one.net.clock.monotonic() == 60


def test_a_world_with_a_different_network_runs_its_own_setup(tmp_path):
    one, other, third = (World(tmp_path / name) for name in ("one", "other", "third"))
    one.mesh("ab")
    other.net.default_one_way_seconds = 1.0
    other.mesh("ab")
    assert other.net.clock.monotonic() > one.net.clock.monotonic()
    third.net.clock.after(0.5, lambda: None)  # a lambda cannot be pickled
    third.mesh("ab")
    assert third.loaded("b").address in third.peers("a")
