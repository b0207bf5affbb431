"""Meshes with a stolen member that keeps running, and an operator who types what keel prints."""

from keel.mesh.etcdstate.state import State
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST
from tests.flow.arranged import arranged
from tests.flow.commands import document
from tests.flow.replace.relay_kit import (
    begin,
    behind_nat,
    finish,
    join_successor,
    pass_time,
    printed,
    reconnect,
)
from tests.flow.replace.replace_kit import assert_whole, key


def stolen_line(world, name):
    return f"mesh remove {name} --stolen --key {key(world)} --confirm {name}"


def succeed(world, at, line):
    """Type a command, with the recovery key as FILE. Returns its JSON document."""
    line = line.removeprefix("keel ").replace("FILE", str(key(world)))
    status, result = document(world, at, line)
    assert status == 0, result
    world.settle()
    return result


def lock_out(world, at, name):
    return succeed(world, at, stolen_line(world, name))


def steps(result):
    """The machine and the name of each next command."""
    return [(one["on"], one["command"].replace(" etcd", "").split()[2]) for one in result["next"]]


def can_write(world, host, name=b"probe"):
    try:
        world.host(host).etcd_at(LOCALHOST).put(name, b"written")
    except EtcdError:
        return False
    return True


@arranged
def removed_on_b(scratch):
    """The stolen relay a has dropped the removal that b sent to c."""
    world = behind_nat(scratch)
    world.net.cut("a", "b")
    lock_out(world, "b", "a")
    world.net.heal()
    return world


def replace_relay(world, result):
    """Follow the printed `replace`. The new a is the host x."""
    at, line = printed(result, "mesh replace")
    line = line.replace("FILE", str(key(world))) + " --yes"
    reconnect(world, join_successor(world, at, begin(world, at, line)))
    finish(world, at, line)


def replace_root(world, result):
    """With --follow, the command would wait for passes that only the test can run."""
    at, line = printed(result, "mesh etcd replace-ca-now")
    succeed(world, at, line.removesuffix(" --follow"))


def assert_recovered(world, hosts, names):
    """The mesh is whole, and the stolen signer a has neither a peer nor a trusted root."""
    pass_time(world, 2)
    assert_whole(world, hosts, names)
    thief = State(world.host("a"))
    for host in hosts:
        assert thief.node.address not in world.peers(host)
        assert set(thief.roots).isdisjoint(State(world.host(host)).roots)
        assert list(world.loaded(host).view.removed) == [thief.node.key]
    assert not can_write(world, "a")
