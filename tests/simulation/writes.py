"""A program that writes to etcd after every step, and knows which of its writes must survive.

The fake etcd has one set of keys for each cluster. This module gives each member a disk of its own,
which has the keys up to the member's last contact with the leader. A reset starts from that disk.

An acknowledged write may be lost only with an `Excuse`. A deletion is a write of the value None.
"""

from contextlib import contextmanager
from enum import Enum
from functools import partial
from pathlib import Path

from keel.results.errors import EtcdError, Exit
from keel.values.types import LOCALHOST
from tests.fakes import etcd as fake_etcd, raftlog
from tests.simulation.fault import Fault
from tests.simulation.forks import Forks

LOG = "member/wal/1.wal"
DATABASE = "member/snap/db"
MAKE_DATA = ("etcdutl", "snapshot", "restore")
SETTINGS = (b"app/one", b"app/two", b"other/one", b"/service/keel/sync")
"""The keys that are overwritten and deleted. All other keys are written once."""
PRESENT = b"/service/keel/"
"""These keys describe the present, so a restore must leave them alone."""


class Excuse(Enum):
    """README.md in this directory lists these, in the same words."""

    RESTORED = "A restore has returned the key to its state in the snapshot"
    OUT_OF_REACH = "A reset began, and no running member within its reach had the write"
    OLD_CLUSTER = "The old cluster acknowledged the write after a reset had started a new one"
    ABANDONED_CLUSTER = (
        "The member that reset the cluster died before it could tell the members that were"
        " declared dead"
    )
    NEW_MESH = "The data has moved into a new mesh or an empty cluster, and the key is protected"
    NO_WITNESS = "A restored voter started, and no responding member had the write or the proof"
    TWO_MACHINES = "A copy of a voter ran beside the original"


class Writes:
    def __init__(self, site):
        self._site = site
        self._etcd = site.world.etcd
        self._etcd.commit_of = self._commit_of
        self.forks = Forks(self._etcd, self)
        self._count = 0
        self.logs = {}
        """The cluster, the member ID, the term and the index of each machine's log."""
        self._ends = {}
        """The highest term and index that each member ID of a cluster has acknowledged."""
        self._acknowledged_by = {}
        self._reset_on = None
        self._was_reset_with_old_key = False
        data = self._etcd.clusters[-1].data if self._etcd.clusters else {}
        self._written = dict(data)
        """The last acknowledged value of each key."""
        self._excused = {}
        """The other values that each key may have, each with its excuse."""

    def watch(self, node):
        """Save the node's log when its etcd stops, and make a reset read the node's own disk."""
        stop = node.units.on_stop[fake_etcd.UNIT]
        node.units.on_stop[fake_etcd.UNIT] = partial(self._stop, node, stop)
        node.open_member = partial(self._open_for_reset, node, node.open_member)
        answers = node.proc.answers
        answers[MAKE_DATA] = partial(self._make_data, node, answers[MAKE_DATA])

    def write(self, key=None, *, deletes=False):
        """Write through a member of each cluster that has a leader. The default is a new key.

        Return whether any cluster has acknowledged the write.
        """
        site = self._site
        voters = (m for m in site.running_members() if self.votes(m) and not self.forks.has(m))
        by_cluster = {site.served_cluster(m): m for m in voters}
        by_cluster.pop(None, None)
        results = []
        for machine in by_cluster.values():
            self._count += 1
            value = None if deletes else b"value %d" % self._count
            results.append(self._write(machine, key or b"writes/%d" % self._count, value))
        self.save_logs()
        return any(results)

    def _write(self, machine, key, value):
        cluster = self._site.served_cluster(machine)
        etcd = fake_etcd.FakeGateway(self._etcd, self._site.nodes[machine], LOCALHOST)
        try:
            if value is None:
                etcd.write_keys((), [key])
            else:
                etcd.put(key, value)
        except EtcdError:
            return False
        earlier = [self._written.get(key), *self._excused.pop(key, ())]
        self._written[key] = value
        if cluster is self.newest_cluster() and not self._is_resetting():
            self._acknowledged_by[key] = cluster.serial
        else:
            self._excused[key] = dict.fromkeys(earlier, Excuse.OLD_CLUSTER)
        return True

    def _is_resetting(self):
        """Whether a reset was interrupted before its new cluster had a leader."""
        node = self._site.nodes.get(self._reset_on)
        is_begun = node and node.paths.etcd_reset.exists()
        return is_begun and self._site.served_cluster(node.name) is None

    def note_new_mesh(self):
        for key in self._written:
            if key.startswith(PRESENT):
                self._excuse(key, None, Excuse.NEW_MESH)

    def go_back(self, cluster, disk, excuse):
        """The cluster goes on with the keys of this disk."""
        for key in self._written:
            self._excuse(key, disk.data.get(key), excuse)
        cluster.data = dict(disk.data)
        self.forks.split(cluster, disk.revision)

    def _excuse(self, key, value, excuse):
        self._excused.setdefault(key, {}).setdefault(value, excuse)

    @contextmanager
    def during(self, command):
        """A restore changes only the keys that it was asked for, and finishes all of those."""
        cluster = self._site.served_cluster(command.machine)
        if not cluster or not command.line.startswith("mesh etcd restore"):
            yield
            return
        before = dict(cluster.data)
        wanted = self._after_restore(before, *command.line.split()[3:])
        yield
        for key in self._written:
            value = cluster.data.get(key)
            is_pending = command.status != Exit.DONE and value == before.get(key)
            if value != wanted.get(key) and not is_pending:
                raise command.fault("a restore has left a wrong value", f"{key}: {value}")
            if value != before.get(key):
                self._excuse(key, value, Excuse.RESTORED)

    def _after_restore(self, data, source, *options):
        file = self._site.backups.originals.get(Path(source), Path(source))
        snapshot = _read(file).data if file.exists() else data
        prefix = options[options.index("--prefix") + 1].encode() if "--prefix" in options else b""

        def is_restored(key):
            is_protected = key.startswith(PRESENT) and not prefix.startswith(PRESENT)
            is_kept = is_protected or ("--only-missing" in options and key in data)
            return key.startswith(prefix) and not is_kept

        return {key: (snapshot if is_restored(key) else data).get(key) for key in self._written}

    def check(self, cluster):
        site = self._site
        origin = self._reset_on
        is_untold = origin in site.dead and (
            self._was_reset_with_old_key or (site.has_nat() and site.is_public(origin))
        )
        for key, written in self._written.items():
            if (value := cluster.data.get(key)) == written:
                continue
            if is_untold and self._acknowledged_by.get(key, 0) > cluster.serial:
                self._excuse(key, value, Excuse.ABANDONED_CLUSTER)
            loss = f"{key.decode()} has {value} instead of {written}"
            if value not in self._excused.get(key, ()):
                raise Fault("an acknowledged write is lost", loss)
            site.say(f"{loss}. {self._excused[key][value].value}.")

    def newest_cluster(self):
        return self._etcd.births()[-1]

    def votes(self, machine):
        process = self._etcd.processes.get(machine)
        return process is not None and any(m.id == process.member for m in process.cluster.voters())

    def has_newest_data(self, machine):
        """Whether the machine's disk is that of a voter of the newest cluster."""
        cluster, member = (self.logs.get(machine) or (None, None))[:2]
        is_intact = not (self._site.disks.is_restored(machine) or self.has_forgotten(machine))
        is_newest = (
            is_intact and cluster in self._etcd.births()[-1:] and not self.forks.has(machine)
        )
        is_voter = is_newest and member in [voter.id for voter in cluster.voters()]
        return is_voter and self.has_data(machine)

    def has_data(self, machine):
        return (self._site.nodes[machine].paths.etcd_data / LOG).exists()

    def has_forgotten(self, machine):
        """Whether the machine's log ends before an entry that its member ID has acknowledged."""
        log = self.logs.get(machine)
        return log is not None and log[3] < self._ends[log[:2]][1]

    def _commit_of(self, process):
        """A member without a leader knows only what its own log has."""
        log = self.logs.get(process.node.name)
        is_own = log is not None and log[:2] == (process.cluster, process.member)
        follows = self._etcd.led(process) and not self.forks.has(process.node.name)
        return log[3] if is_own and not follows else process.cluster.index

    def last_term(self, process):
        return self._ends.get((process.cluster, process.member), (None,))[0]

    def disk_of(self, machine):
        database = self._site.nodes[machine].paths.etcd_data / DATABASE
        return _read(database) if database.exists() else fake_etcd.Cluster(0, 0, {})

    def is_most_data_lost(self):
        intact = sum(map(self.has_newest_data, self._site.living_members()))
        return bool(self._etcd.births()) and intact < self.newest_cluster().quorum()

    def save_logs(self):
        self._etcd.settle()
        for machine in list(self._etcd.processes):
            self.save_log(machine)

    def _stop(self, node, stop):
        for machine in list(self._etcd.processes):  # An entry is committed only on a majority.
            self.save_log(machine)
        stop()

    def save_log(self, machine):
        process = self._etcd.processes.get(machine)
        data = self._site.nodes[machine].paths.etcd_data
        if process is None or not (data / LOG).parent.exists():
            return
        cluster = process.cluster
        voters = [voter.id for voter in cluster.voters()]
        progress = (cluster, process.member, cluster.term, cluster.index, voters)
        saved = self.logs.get(machine)
        # The only voter has logged the promotion of a second one, even if the leader is gone since.
        has_promoted = saved and saved[0] is cluster and saved[4] == [process.member] != voters
        is_led = (self._etcd.led(process) or has_promoted) and not self.forks.has(machine)
        if (data / LOG).exists() and (saved == progress or not is_led):
            return
        self.logs[machine] = progress
        self._ends[progress[:2]] = progress[2:4]
        log = raftlog.written(
            member=process.member,
            cluster=cluster.id,
            voters=voters,
            term=cluster.term,
            index=cluster.index,
        )
        (data / LOG).write_bytes(log)
        (data / DATABASE).parent.mkdir(exist_ok=True)
        (data / DATABASE).write_bytes(fake_etcd._database(cluster))

    @contextmanager
    def _open_for_reset(self, node, open_member, data):
        """Like the fake's private etcd, but with only the keys that this disk has."""
        database = (data / DATABASE).read_bytes()
        own = _read(data / DATABASE)
        self._note_reset(node, own)
        with open_member(data):
            yield fake_etcd.FakeKeys(own)
        (data / DATABASE).write_bytes(database)

    def _make_data(self, node, make_data, call):
        """A reset does not open the data of a learner, so it is noticed only here."""
        if (node.paths.etcd_data / DATABASE).exists():
            self._note_reset(node, _read(node.paths.etcd_data / DATABASE))
        return make_data(call)

    def make_data(self, machine, snapshot):
        """The operator runs etcdutl on the machine, which has no data."""
        node = self._site.nodes[machine]
        node.proc.run((*MAKE_DATA, snapshot, f"--data-dir={node.paths.etcd_data}"))

    def _note_reset(self, node, own):
        self._reset_on = node.name
        self._was_reset_with_old_key = self._has_old_key(node.name)
        newest = max([own, *self._disks_in_reach(node.name)], key=lambda disk: disk.revision)
        for key in self._written:
            self._excuse(key, newest.data.get(key), Excuse.OUT_OF_REACH)

    def _has_old_key(self, machine):
        """Whether every other member knows this member only by another WireGuard key."""
        site, own = self._site, self._site.node_of(machine)
        others = (site.node_of(other) for other in site.living_members() if other != machine)
        known = {one.claimed for node in others if (one := node.view.by_key(own.key))}
        return bool(known) and own.identity.wireguard.public not in known

    def _disks_in_reach(self, machine):
        site = self._site
        for other in site.running_members():
            data = site.nodes[other].paths.etcd_data
            if site.reaches(machine, other) and (data / DATABASE).exists():
                yield _read(data / DATABASE)


def _read(database):
    """Return a cluster that has the keys of this database or snapshot."""
    return fake_etcd._restored(database, fake_etcd.Cluster(0, 0, {}))
