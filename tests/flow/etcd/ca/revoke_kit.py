"""Helpers that test_revoke.py shares with other tests."""

from keel.mesh.etcd.ca import revocation
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.node import store


def revoke(world, name):
    host, node = world.host("a"), world.loaded("a")
    with store.locked(host):
        return revocation.revoke(host, node, world.loaded(name).key, Reason.KEY_COMPROMISE)
