"""Prepared clusters of three to five voters, and helpers that grow and inspect them."""

from pathlib import Path

from keel.mesh.etcd.cluster import member_place
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.observing import status
from keel.values.types import LOCALHOST
from tests.fakes.etcd import UNIT, Cluster
from tests.flow.arranged import arranged
from tests.flow.world import World

FOUNDERS = "abc"


@arranged
def three_in_a_cluster(scratch: Path, *, has_key: bool = True) -> World:
    made = World(scratch)
    made.cluster("abc", has_key=has_key)
    return made


@arranged
def three_voters(scratch: Path, *, has_key: bool = True) -> World:
    """A cluster of a, b and c with a as the signer. The nodes d and e have not joined."""
    world = World(scratch)
    world.cluster("abc", spare="de", has_key=has_key)
    world.timers(*FOUNDERS, seconds=7.0)
    world.host("a").etcd_at(LOCALHOST).put(b"early", b"kept")
    return world


def the_cluster(world: World) -> Cluster:
    (cluster,) = world.etcd.births()
    return cluster


def voters(world: World) -> str:
    """Return the names of the voters in etcd's member list."""
    names = {f"keel-{world.loaded(n).address.packed.hex()}": n for n in joined(world)}
    return "".join(sorted(names.get(one.name, "?") for one in the_cluster(world).voters()))


def joined(world: World) -> list[str]:
    return [name for name in world.net.nodes if world.host(name).paths.genesis.exists()]


def grow(world: World, *names: str, rounds: int = 20) -> None:
    """Run the timers on these nodes until all of them are voters."""
    wanted = "".join(sorted(names))
    for _ in range(rounds):
        if voters(world) == wanted:
            return
        world.timers(*names, seconds=5.0)
    raise AssertionError(
        f"voters are {voters(world)}; {world.tend_step('a', 'membership')}; {world.etcd.log}"
    )


def status_of(world: World, name: str) -> EtcdReport:
    return status.collect_all(State(world.host(name), spec=world.spec(name)))[1]


def waits(world: World, name: str) -> str:
    (waiting,) = status_of(world, name).waiting
    return waiting.text


def off(world: World, name: str) -> None:
    world.net.nodes[name].power_off()
    world.kicks.clear()
    world.net.clock.sleep(20)


def learners(world: World) -> list[str]:
    names = {f"[{world.loaded(n).address.compressed}]": n for n in joined(world)}
    found = [one for one in the_cluster(world).members.values() if one.learner]
    return [names[one.peer_url.removeprefix("https://").removesuffix(":2380")] for one in found]


def waits_for_nothing(world: World, *names: str) -> bool:
    return all(status_of(world, name).waiting == () for name in names)


def days(world: World, count: float) -> None:
    """Advance the clock without running any timer."""
    world.net.clock.leap(count * 86400)
    world.net.clock.sleep(30)


@arranged
def four_voters(scratch: Path, *, has_key: bool = True) -> World:
    world = three_voters(scratch, has_key=has_key)
    world.join("d", world.invite("a"))
    grow(world, *"abcd")
    return world


@arranged
def five_voters(scratch: Path, *, has_key: bool = True) -> World:
    made = three_voters(scratch, has_key=has_key)
    for last in "de":
        made.join(last, made.invite("a"))
        grow(made, *"abcde"[: 1 + "abcde".index(last)])
    made.timers()
    return made


def rejoin_as_learner(world: World, name: str) -> None:
    """The voter loses its data, and `keel mesh etcd recover` makes it a learner, then a voter."""
    everyone, node = voters(world), world.net.nodes[name]
    node.units.stop(UNIT)
    node.files.remove(node.paths.etcd_data)
    world.net.clock.sleep(20)
    member_place.recover(node.host, world.spec(name), world.loaded(name))
    grow(world, *everyone)
    world.rest(*everyone)
    world.timers(*everyone, seconds=7.0)


@arranged
def three_with_a_past(scratch: Path, *, has_key: bool = True) -> World:
    """Like `three_voters`, but c has joined as a learner, which etcd's files still show.

    The stories about restores, resets and power cuts begin with this cluster.
    """
    world = three_voters(scratch, has_key=has_key)
    rejoin_as_learner(world, "c")
    return world


@arranged
def empty_with_a_past(scratch: Path) -> World:
    """Like `three_with_a_past`, but without a key in etcd and without further nodes."""
    world = three_in_a_cluster(scratch)
    rejoin_as_learner(world, "c")
    return world


@arranged
def three_and_a_learner(scratch: Path) -> World:
    """The learner d has started, and is promoted at the signer's next pass."""
    made = three_voters(scratch)
    made.etcd.lost_requests["promote"] = 99
    made.admit("d")
    made.timers(*"abcd", seconds=7.0, rounds=2)
    made.etcd.lost_requests.clear()
    made.kicks.clear()
    assert learners(made) == ["d"]
    return made
