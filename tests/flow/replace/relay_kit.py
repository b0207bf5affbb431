"""Meshes whose only relay, a, is dead, and an operator who types the commands that keel prints."""

from functools import partial

from keel.mesh.etcdstate.state import State
from keel.values.types import LOCALHOST
from tests.flow.arranged import arranged
from tests.flow.commands import document
from tests.flow.replace.replace_kit import (
    assert_whole,
    die,
    join_line,
    key,
    living,
    tokens,
    until_voters,
)
from tests.flow.world import World

# --- the meshes


def pass_time(world, rounds=1):
    """Run the path finders and the timers of all members for about a minute."""
    for _ in range(rounds):
        world.find_paths(seconds=45)
        world.timers(*living(world), seconds=5.0)


def behind_nat(scratch, private="bc", mode="cloud_advanced", has_key=True):
    return _behind_nat(scratch, private, mode, has_key)


@arranged
def _behind_nat(scratch, private, mode, has_key):
    """a is the founder, the signer and the only relay. The routers of b and d keep the port."""
    world = World(scratch)
    world.node("a", mode=mode)
    world.create("a", has_key=has_key)
    for name in private:
        world.node(name, mode=mode, nat="masquerade" if name in "bd" else "random")
        world.admit(name, mode=mode)
        pass_time(world)
    pass_time(world, 2)
    if mode == "cloud_advanced":
        until_voters(world, f"a{private}")
        world.host("a").etcd_at(LOCALHOST).put(b"early", b"kept")
    return world


@arranged
def relay_dead(scratch, private="bc", mode="cloud_advanced", has_key=True):
    world = behind_nat(scratch, private, mode, has_key)
    die(world, "a")
    pass_time(world)
    return world


@arranged
def accepted(scratch):
    """b has begun the replacement, and keeps connecting to the host x, which has not joined."""
    world = relay_dead(scratch)
    _, accept = printed(begin(world, "b"), "mesh accept")
    document(world, "b", accept.replace("ADDRESS", str(world.node("x").outside)))
    return world


@arranged
def successor_joined(scratch, private="bc"):
    """b has begun the replacement, and the new a is the host x. No member has reconnected."""
    world = relay_dead(scratch, private)
    world.tokens.update(join_successor(world, "b", begin(world, "b")))
    return world


@arranged
def reconnected(scratch):
    """All members reach each other through x, and the old a is still a member."""
    world = successor_joined(scratch)
    reconnect(world, world.tokens)
    return world


# --- the operator


def replace_line(world, names="a"):
    return f"mesh replace {names} --key {key(world)} --yes"


def begin(world, at, line=None):
    """Type a `replace` that must wait for other machines, and return its JSON document."""
    status, result = document(world, at, line or replace_line(world))
    assert (status, result["schema"], result["removed"]) == (4, "keel.replace/1", []), result
    return result


def printed(result, start):
    """Return the machine and the line of the first next command that starts with these words."""
    one = next(one for one in result["next"] if one["command"].startswith(f"keel {start}"))
    return one["on"], one["command"].removeprefix("keel ")


def join_successor(world, at, result, host="x", mode="cloud_advanced"):
    """Type `accept` on the survivor while the new machine joins. Returns the join's tokens."""
    join = partial(document, world, host, join_line(world, host, tokens(result)["a"], mode))
    on, accept = printed(result, "mesh accept")
    assert on == at
    joins = []
    world.net.clock.after(5.0, lambda: joins.append(join()))
    address = str(world.net.nodes[host].outside)
    accepted = document(world, at, accept.replace("ADDRESS", address))
    assert (accepted[0], joins[0][0]) == (0, 0), (accepted, joins)
    world.settle()
    return tokens(joins[0][1])


def reconnect(world, tokens_by_host):
    for host, token in tokens_by_host.items():
        status, result = document(world, host, join_line(world, host, token))
        assert (status, result.get("tokens")) == (0, []), result
        world.settle()
    pass_time(world)


def finish(world, at, line=None):
    status, result = document(world, at, line or replace_line(world))
    assert status == 0, result
    world.settle()
    return result


# --- what is checked


def assert_recovered(world, hosts):
    """The last host is the new a. No other member was removed, and etcd was never reset."""
    pass_time(world)
    assert_whole(world, hosts, f"a{hosts[:-1]}")
    assert world.loaded(hosts[-1]).name == "a"
    assert len(world.etcd.births()) == 1
    assert sum(State(world.host(host)).authority is not None for host in hosts) == 1
    assert not any(world.loaded(host).is_removed for host in hosts)
