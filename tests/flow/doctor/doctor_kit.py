"""A mesh in which `keel mesh doctor` finds nothing, and what its tests ask of a node."""

from ipaddress import ip_network

from keel.ports.links import Rule
from tests.flow.arranged import arranged
from tests.flow.commands import document
from tests.flow.recovery.key_kit import keyed_cluster
from tests.flow.threats.threats_kit import run

COPY = "backup: {copies: [{type: command, argv: [/usr/bin/store]}]}\n"


@arranged
def healthy(scratch):
    """a, b and c are voters, the mesh has a recovery key, and a copies its snapshots."""
    world = keyed_cluster(scratch)
    add_to_spec(world, "a", COPY)
    run(world, "a", "mesh etcd backup now")
    world.timers(*"abc", seconds=1, rounds=2)
    return world


def add_to_spec(world, name, text):
    spec = world.net.nodes[name].paths.spec
    spec.write_text(spec.read_text() + text)


def diagnosis(world, name="a"):
    status, found = document(world, name, "mesh doctor")
    assert status == 0, found
    for finding in found["findings"]:
        assert finding["evidence"], finding
        assert "`" in finding["remedy"], finding
    return found


def codes(world, name="a"):
    return [finding["code"] for finding in diagnosis(world, name)["findings"]]


def first(world, name="a"):
    return diagnosis(world, name)["findings"][0]


def detail(world, check, name="a"):
    return next(one["detail"] for one in diagnosis(world, name)["checks"] if one["name"] == check)


def rule(destination, table, priority=5270):
    text = f"from all lookup {table}" if table else "from all blackhole"
    return Rule(priority=priority, destination=ip_network(destination), table=table, text=text)
