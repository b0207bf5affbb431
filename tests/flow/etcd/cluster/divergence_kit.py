"""Gives the member a a history that b and c have lost. The scenario etcd_diverged has real etcd."""

import copy
import shutil
from functools import partial

from keel.mesh.etcd.backup import held_data
from keel.mesh.etcd_errors import GrpcCode
from keel.results.errors import EtcdError
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.fakes import raftlog
from tests.fakes.etcd import FakeGateway, _database
from tests.flow.growing import the_cluster, three_voters

LOST = {b"lost/1": b"one", b"lost/2": b"two"}


class Deceived(FakeGateway):
    """The etcd of a follows the leader of b and c, but applies none of its entries."""

    def _has_fork(self):
        process = self._world.processes.get("a")
        is_own = self._address == LOCALHOST and process is not None
        return is_own and not process.cluster.formed

    def status(self, **options):
        status = super().status(**options)
        hears = self._has_fork() and self._world.net.connected(self._caller, self._leader().address)
        return replace(status, leader=self._leader().member) if hears else status

    def _leader(self):
        return self._world.processes["b"]

    def commit_noop(self, **options):
        if self._has_fork():
            raise EtcdError(GrpcCode.DEADLINE, "context deadline exceeded")
        super().commit_noop(**options)

    def data_hash(self, **options):
        revision, compacted, value = super().data_hash(**options)
        is_other = self._has_fork() and b"lost/1" in self._world.processes["a"].cluster.data
        return revision, compacted, value + is_other


def cut_off(world, name):
    for other in set("abc") - {name}:
        world.net.cut(name, other)


def forked(scratch, lost=LOST):
    """a is cut off. It has committed ten entries in a term that b and c have left."""
    world = three_voters(scratch)
    etcd, node, cluster = world.etcd, world.net.nodes["a"], the_cluster(world)
    etcd.lead("b")
    cut_off(world, "a")
    fork = copy.deepcopy(cluster)
    fork.formed, fork.leader, fork.serial = False, 0, len(etcd.clusters) + 1
    fork.index += 10
    fork.data |= lost
    etcd.clusters.append(fork)
    etcd.processes["a"].cluster = fork
    etcd.processes["a"].keep()
    node.etcd_at = partial(Deceived, etcd, node)
    etcd.write_logs()
    write_log(world, "a", {1: 2}, fork.index)
    for name in "bc":
        write_log(world, name, {1: 2, cluster.index + 1: 3}, cluster.index + 20)
    return world


def write_log(world, name, terms, commit, *, copy_at=None):
    """`terms` has the term from each index on. `copy_at` is the index of the leader's database."""
    process, message = world.etcd.processes[name], raftlog.message
    voters = message([(1, one.id) for one in process.cluster.voters()])
    records = [
        (raftlog.METADATA, message([(1, process.member), (2, process.cluster.id)])),
        (raftlog.SNAPSHOT, message([(1, 0), (2, 0), (3, voters)])),
    ]
    for index in range(1, commit + 1):
        term = max(term for first, term in terms.items() if first <= index)
        records.append((raftlog.ENTRY, message([(2, term), (3, index)])))
    records.append((raftlog.STATE, message([(1, term), (3, commit)])))
    if copy_at:
        records.append((raftlog.SNAPSHOT, message([(1, copy_at), (2, 3), (3, voters)])))
        records.append((raftlog.STATE, message([(1, 3), (3, copy_at)])))
    (world.host(name).paths.etcd_log / "1.wal").write_bytes(raftlog.file_of(records)[0])


def overtake(world):
    """b and c commit more entries than a has."""
    for number in range(20):
        world.host("b").etcd_at(LOCALHOST).put(b"later", b"%d" % number)


def overwrite(world):
    """The leader sends its database, which etcd puts in place by a rename."""
    process, database = world.etcd.processes["a"], world.host("a").paths.etcd_database
    closed = copy.copy(process.cluster)
    closed.index = the_cluster(world).index  # etcd stores the new index in the old database too.
    database.write_bytes(_database(closed))
    commit, process.cluster = process.cluster.index, the_cluster(world)
    process.keep()
    database.unlink()
    shutil.copy(world.host("b").paths.etcd_database, database)
    write_log(world, "a", {1: 2}, commit, copy_at=process.cluster.index)


def saved(world):
    return held_data.oldest_diverged(world.host("a"))


def stopped_as_diverged(scratch):
    world = forked(scratch)
    world.tend("a")
    world.net.heal()
    world.tend("a")
    return world
