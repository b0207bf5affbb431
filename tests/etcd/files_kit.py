"""What keel reads from etcd's files must be what the same etcd says when it is asked.

These tests run twice: tests/flow/etcd/test_files.py runs them on the fake, and
netns/etcd/test_files.py on Debian's etcd. So the fake cannot be more correct than that etcd.
"""

import re
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from pathlib import Path

from keel.mesh.etcd.backup import raft_log, salvage, snapshots
from keel.mesh.etcd.cluster.upgrade import COUNT_LEARNERS
from keel.ports import Host
from keel.ports.etcd import EtcdApi, KeyValue
from keel.ports.local_etcd import DataProgress
from keel.ports.snapshots import Selection

KEY = b"written last"


class Etcds(ABC):
    """A cluster whose leader is a. Its newcomer d has not been added yet."""

    @abstractmethod
    def host(self, name: str) -> Host:
        """Return a Host that has the member's files."""

    @abstractmethod
    def client(self, name: str) -> EtcdApi: ...

    @abstractmethod
    def eventually(self, act: Callable[[], object]) -> None:
        """Call `act` when etcd has finished its work, and has written its files."""

    @abstractmethod
    def add_learner(self) -> int:
        """Add and start d. Return its ID once it has caught up."""

    @abstractmethod
    def copy_from_leader(self, write: Callable[[], None]) -> None:
        """d misses the writes, and gets the leader's database. No entry follows that copy."""

    @abstractmethod
    def save_snapshot(self) -> Path:
        """Run `etcdctl snapshot save` on a."""

    @abstractmethod
    def restore_alone(self) -> None:
        """Stop all members, and give a the data of a new cluster, as a reset does."""

    @abstractmethod
    def start_alone(self) -> None:
        """Start a with that data."""


class SharedTests:
    """A subclass provides the fixture `etcds`."""

    def test_a_founders_files(self, etcds: Etcds) -> None:
        write(etcds)
        expect_true_files(etcds, "a")
        expect_true_snapshot(etcds)

    def test_after_a_promotion(self, etcds: Etcds) -> None:
        learner = etcds.add_learner()
        write(etcds)
        expect_true_files(etcds, "ad")
        etcds.eventually(partial(etcds.client("a").promote, learner))
        for name in "ad":
            etcds.eventually(partial(_expect_true_log, etcds, name))
            assert learner not in progress(etcds.host(name)).voters  # until the next write
        write(etcds)
        expect_true_files(etcds, "ad")
        expect_true_snapshot(etcds)
        for name in "ad":
            host = etcds.host(name)
            assert learner in progress(host).voters
            assert re.search(COUNT_LEARNERS[-1].encode(), host.paths.etcd_database.read_bytes())

    def test_after_a_removal(self, etcds: Etcds) -> None:
        voter = promote_newcomer(etcds)
        etcds.eventually(partial(etcds.client("a").remove, voter))
        etcds.eventually(partial(_expect_true_log, etcds, "a"))
        write(etcds)
        expect_true_files(etcds, "a")
        assert voter not in progress(etcds.host("a")).voters

    def test_after_a_copy_from_the_leader(self, etcds: Etcds) -> None:
        learner = etcds.add_learner()
        etcds.copy_from_leader(partial(write, etcds, count=30))
        expect_true_files(etcds, "d")
        log = whole_log(etcds.host("d"))
        assert log.first == log.last.index, "the log has more than the record of the copy"
        etcds.eventually(partial(etcds.client("a").promote, learner))
        write(etcds)
        expect_true_files(etcds, "ad")

    def test_after_a_defragmentation(self, etcds: Etcds) -> None:
        promote_newcomer(etcds)
        etcd, database = etcds.client("a"), etcds.host("a").paths.etcd_database
        etcd.write_keys([KeyValue(key=b"deleted")], ())
        write(etcds)
        etcd.write_keys((), [b"deleted"])
        etcd.compact(etcd.count_keys().revision)
        expect_true_files(etcds, "a")
        with database.open("rb") as before:
            etcd.defragment()
            assert not Path(f"/proc/self/fd/{before.fileno()}").samefile(database)
        expect_true_files(etcds, "ad")
        expect_true_snapshot(etcds)

    def test_after_a_reset(self, etcds: Etcds) -> None:
        promote_newcomer(etcds)
        write(etcds)
        expect_true_files(etcds, "a")
        host = etcds.host("a")
        old = progress(host)
        etcds.restore_alone()
        new, identity = progress(host), host.overlay.data_identity()
        assert identity is not None
        assert identity.is_unused
        assert new.cluster_id != old.cluster_id
        assert new.voters == (new.member_id,) != (old.member_id,)
        assert b"%d" % old.member_id in _raft_lists(host), "Raft's list is not the old cluster's"
        assert (new.applied, new.term) == (new.end, new.end_term), new
        assert new.revision == old.revision + salvage.REVISION_BUMP, (old, new)
        etcds.start_alone()
        etcds.eventually(partial(_expect_true_log, etcds, "a"))
        assert progress(host).voters == (new.member_id,)
        write(etcds)
        expect_true_files(etcds, "a")
        expect_true_snapshot(etcds)


def write(etcds: Etcds, count: int = 1) -> None:
    for number in range(count):
        etcds.client("a").write_keys([KeyValue(key=KEY, value=b"%d" % number)], ())


def promote_newcomer(etcds: Etcds) -> int:
    learner = etcds.add_learner()
    etcds.eventually(partial(etcds.client("a").promote, learner))
    return learner


def progress(host: Host) -> DataProgress:
    found = host.overlay.data_progress()
    assert found is not None
    return found


def whole_log(host: Host) -> raft_log.RaftLog:
    return salvage._read_log(host, host.paths.etcd_log)[0]


def expect_true_files(etcds: Etcds, names: str) -> None:
    for name in names:
        etcds.eventually(partial(_expect_true_log, etcds, name))
        etcds.eventually(partial(_expect_true_database, etcds, name))


def _expect_true_log(etcds: Etcds, name: str) -> None:
    host, own, leader = etcds.host(name), etcds.client(name).status(), etcds.client("a").status()
    identity, data, log = host.overlay.data_identity(), progress(host), whole_log(host)
    assert identity is not None
    assert not identity.is_unused
    ids = (own.cluster_id, own.member_id)
    _expect(ids, (identity.cluster_id, identity.member_id), (log.cluster, log.member))
    end = (leader.raft_term, leader.raft_index)
    _expect(end, (data.end_term, data.end), (log.last.term, log.last.index))
    _expect(_voters(etcds), log.voters)


def _expect_true_database(etcds: Etcds, name: str) -> None:
    data, etcd = progress(etcds.host(name)), etcds.client("a")
    status, read = etcd.status(), etcd.read_key(KEY, timeout_seconds=20.0)
    _expect((status.raft_term, status.raft_index), (data.term, data.applied))
    _expect(_voters(etcds), frozenset(data.voters))
    _expect((read.revision, read.found), (data.revision, data.last_put))


def expect_true_snapshot(etcds: Etcds) -> None:
    host, etcd, file = etcds.host("a"), etcds.client("a"), etcds.save_snapshot()
    revision = etcd.count_keys().revision
    served = etcd.read_range(b"\0", b"\0", limit=100, revision=revision).keys
    with host.open_snapshot(file, file, Selection()) as keys:
        _expect((True, served), (keys.verified, tuple(keys)))
    _expect(revision, snapshots.inspect(host, file)[0])
    _expect(etcd.status().applied_index, host.snapshots.applied_index(file))


def _voters(etcds: Etcds) -> frozenset[int]:
    return frozenset(one.id for one in etcds.client("a").members() if not one.learner)


def _raft_lists(host: Host) -> bytes:
    return b" ".join(re.findall(rb'"voters":\[[\d,]*', host.paths.etcd_database.read_bytes()))


def _expect(said: object, *read: object) -> None:
    assert all(one == said for one in read), f"etcd says {said}, but keel has read {read}"
