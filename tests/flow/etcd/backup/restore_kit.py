"""Helpers that test_restore.py shares with other tests."""

import itertools

from keel.mesh.etcd.backup import restore, snapshots
from keel.ports.etcd import KeyValue
from keel.values.types import LOCALHOST
from tests.flow.commands import typed


def etcd(world, name="a"):
    return world.host(name).etcd_at(LOCALHOST)


def cluster(world):
    return world.etcd.processes["a"].cluster


def restored(host, file, **options):
    return restore.restore(host, restore.Request(file=file, **options), lambda survey: False)


def put(world, keys, lease=0):
    puts = [KeyValue(key=key, value=value, lease=lease) for key, value in keys.items()]
    etcd(world).write_keys(puts, ())


def delete_all(world):
    etcd(world).write_keys((), list(cluster(world).data))


def interrupt(world, file, on="a", **options):
    """Kill the restore after its first transaction."""
    node, seen = world.net.nodes[on], itertools.count(1)
    node.effects.crash_on = lambda text: text.startswith("etcd txn") and next(seen) > 1
    assert node.dies(lambda: restored(node.host, file, **options))
    node.new_life()


def fill(world, count=300):
    api = etcd(world)
    keys = [b"key-%04d" % number for number in range(count)]
    api.write_keys([KeyValue(key=one, value=b"old " + one) for one in keys], ())
    return dict(cluster(world).data)


def snapshot(world):
    host = world.host("a")
    return snapshots.path(host, snapshots.take(host))


def live_on(world):
    """Change the data as clients would: delete 150 keys, change 100 and create two."""
    api = etcd(world)
    api.write_keys(
        [KeyValue(key=b"key-%04d" % number, value=b"new") for number in range(200, 300)],
        [b"key-%04d" % number for number in range(150)],
    )
    api.write_keys([KeyValue(key=one, value=b"new") for one in (b"a", b"z\xff")], ())


def refusal(world, file):
    """Return the error, which must be the same in a dry run and must precede any change."""
    host = world.host("a")
    before = dict(cluster(world).data), host.files.names(host.paths.snapshots)
    planned = typed(world, "a", f"mesh etcd restore {file} --dry-run")
    said = typed(world, "a", f"mesh etcd restore {file}")
    assert (said[0], said) == (3, planned)
    assert (cluster(world).data, host.files.names(host.paths.snapshots)) == before
    return "\n".join(said[2])
