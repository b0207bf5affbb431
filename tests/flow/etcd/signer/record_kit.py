"""Helpers that test_record.py shares with other tests."""

from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdstate import files
from keel.mesh.node import store


def decide(world, name, signs, *generations):
    """Make the node sign with the root `signs`, and trust the roots `generations`."""
    host, node = world.host(name), world.loaded(name)
    with store.locked(host):
        for number in generations:
            signing.make_generation(host, node, number)
        found = [files.load_generation(host, number) for number in generations]
        roots = tuple(one.certificate for one in found if one is not None)
        signer_record.decide(host, node, signs=signs, roots=roots)
    return files.load_signing_record(host)


def told(world, *names):
    """Run a pass on each member, and deliver all messages."""
    for name in names or "abc":
        world.tend(name)
    world.settle()
