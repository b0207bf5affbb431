"""The meshes that the tests of `keel mesh replace` begin with, and what the operator does there.

A node is called by its host name. A new machine has a host name from x on, and its name in the
mesh is that of the dead member."""

import re

from keel.mesh.node import store
from keel.values.types import LOCALHOST
from tests.flow.arranged import arranged
from tests.flow.commands import document, typed
from tests.flow.growing import five_voters, three_with_a_past
from tests.flow.held import codes, warned
from tests.flow.world import World

# --- the operator


def key(world):
    return world.recovery_key()


def disk_of(world, name):
    """The directory that --from reads. An export would need seconds for its passphrase."""
    return world.host(name).paths.etcd


def run(world, at, line):
    """Type a command that must succeed, and return its standard output."""
    status, out, err = typed(world, at, line)
    assert status == 0, (at, line, out, err)
    return out


def replace(world, at, names, options=None):
    """Replace these members, by default with the recovery key. Returns the JSON document."""
    options = f"--key {key(world)}" if options is None else options
    status, result = document(world, at, f"mesh replace {names} {options} --yes")
    assert status == 0, result
    return result


def tokens(result):
    return {one["name"]: one["token"] for one in result["tokens"]}


def join_line(world, host, token, mode="cloud_advanced"):
    file = world.node(host, mode=mode).root / "token"
    file.write_text(token)
    file.chmod(0o600)
    return f"mesh join --token-file {file}"


def join(world, host, token, mode="cloud_advanced"):
    run(world, host, join_line(world, host, token, mode))
    world.settle()


def join_all(world, result, hosts):
    for host, token in zip(hosts, tokens(result).values(), strict=True):
        join(world, host, token)


def commands(text):
    """The keel commands that a text has in backticks, without the word `keel`."""
    return re.findall(r"`keel ([^`]+)`", text)


def command(text, start):
    """The only command in the text that starts with these words."""
    (found,) = {one for one in commands(text) if one.startswith(start)}
    return found


def with_key(world, line):
    assert "--key FILE" in line
    return line.replace("FILE", str(key(world)))


def follow_next(world, at, error):
    """Type all commands of an error that `at` has printed, each on its machine."""
    assert error["next"], error
    for step in error["next"]:
        line = step["command"].removeprefix("keel ").replace("FILE", str(key(world)))
        confirmed = f"{line} --yes" if line.startswith("mesh replace") else line
        run(world, at if step["on"] == "this node" else step["on"], confirmed)
        world.settle()


def hint_of(world, at, code):
    return next(one["remedy"] for one in warned(world, at) if one["code"] == code)


# --- what happens to the machines


def die(world, names, **behind):
    """The machines stop. `behind` says how many entries the log of a member lacks."""
    world.etcd.write_logs(**behind)
    for name in names:
        world.net.nodes[name].power_off()
    world.kicks.clear()
    world.net.clock.sleep(120)


def living(world):
    nodes = world.net.nodes
    return [name for name in nodes if nodes[name].alive and store.load(world.host(name))]


def until_voters(world, hosts):
    """Run the timers until these hosts are the members of one cluster, and all of them vote."""
    for _ in range(25):
        world.timers(*living(world), seconds=7.0)
        if world.formed(hosts):
            (cluster,) = {world.etcd.processes[host].cluster for host in hosts}
            if len(cluster.voters()) == len(cluster.members) == len(hosts):
                return
    raise AssertionError([warned(world, host) for host in hosts])


# --- what is checked


def member_names(world, at):
    return "".join(sorted(member.display for member in world.loaded(at).view.members))


def assert_whole(world, hosts, names):
    """These hosts are the voters, the mesh has these names, and no data or function is missing."""
    until_voters(world, hosts)
    world.timers(*living(world), seconds=7.0)
    for host in hosts:
        assert member_names(world, host) == names
        assert world.host(host).etcd_at(LOCALHOST).get(b"early") == b"kept"
        has_key = world.loaded(host).view.recovery_key is not None
        assert codes(world, host) == ([] if has_key else ["signer-unexported"])


def machines(world):
    """Each machine's files outside /run, its units and its peers. Any sync stores the time."""
    return {
        name: (
            {
                path: path.read_bytes()
                for path in node.root.rglob("*")
                if path.is_file() and not path.is_relative_to(node.root / "run")
                if path != node.paths.clock
            },
            node.units.states("etcd.service"),
            node.units.enabled(),
            world.peers(name),
            node.paths.replace_consent.exists(),
        )
        for name, node in world.net.nodes.items()
    }


def refused(world, at, line):
    """The error of a command that is refused like its dry run, and that changes no machine."""
    before = machines(world)
    dry_run = document(world, at, f"{line} --dry-run")
    status, error = document(world, at, f"{line} --yes")
    assert status == 3, error
    assert dry_run == (status, error)
    assert machines(world) == before
    return error


# --- the meshes


three, five = three_with_a_past, five_voters


@arranged
def signer_dead(scratch):
    world = three(scratch)
    die(world, "a")
    return world


@arranged
def two_dead(scratch):
    world = three(scratch)
    die(world, "ab")
    return world


@arranged
def signer_replaced(scratch):
    """b has replaced a, and the new a is the host x."""
    world = signer_dead(scratch)
    join_all(world, replace(world, "b", "a"), "x")
    until_voters(world, "bcx")
    world.timers(*"bcx", seconds=7.0)
    return world


@arranged
def three_and_a_local(scratch):
    """The member l runs no etcd."""
    world = three(scratch)
    world.admit("l", mode="local")
    world.timers(*"abcl", seconds=7.0)
    return world


@arranged
def without_etcd(scratch, *, has_key=True):
    """a has invited b, and b has invited c."""
    world = World(scratch)
    world.mesh("ab", mode="cloud", has_key=has_key)
    world.admit("c", "b", mode="cloud")
    world.timers()
    return world
