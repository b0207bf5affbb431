"""The changes that a member or a token may miss, and the check that all members have caught up."""

from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from tests.flow.commands import document
from tests.flow.etcd.rotation.rotation_kit import issuer, trusted
from tests.flow.held import warned
from tests.flow.replace.replace_kit import die, living, run, until_voters


def rounds(world, count=2):
    world.timers(*living(world), seconds=7.0, rounds=count)


def replace_root(world, signer="a"):
    """The clock moves on first, so that the command is no repetition of the previous one."""
    world.net.clock.leap(660)
    run(world, signer, f"mesh etcd replace-ca-now --confirm {signer}")
    rounds(world)


def until_phase(world, signer, wanted):
    for _ in range(20):
        found = document(world, signer, "mesh etcd rotate-ca")[1]
        if found.get("phase") == wanted:
            return
        rounds(world, 1)
    raise AssertionError(found)


def rotate(world, signer="a"):
    run(world, signer, "mesh etcd rotate-ca start")
    until_phase(world, signer, "switched")
    run(world, signer, "mesh etcd rotate-ca drop-old")
    until_phase(world, signer, "idle")


def move(world, source="a", target="b"):
    run(world, source, f"mesh etcd signer move {target}")
    rounds(world)


def reset(world, survivor, dead):
    die(world, dead)
    run(world, survivor, "mesh etcd reset " + " ".join(f"--dead {name}" for name in dead))
    rounds(world, 1)


def follows(world, name):
    """The name of the signer that the member accepts."""
    return world.loaded(name).name_of(signer_of(State(world.host(name))))


def assert_caught_up(world, hosts, signer):
    """These hosts are the voters, and use the signer's only root. Nothing is left to do."""
    until_voters(world, hosts)
    until_phase(world, signer, "idle")
    rounds(world)
    (root,) = trusted(world, signer)
    for name in hosts:
        assert follows(world, name) == world.loaded(signer).name
        assert (trusted(world, name), issuer(world, name)) == ([root], root)
        assert warned(world, name) == []
