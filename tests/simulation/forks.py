"""Members whose logs have entries that their cluster has lost.

Such a member still votes, but completes no write. The scenario etcd_diverged shows with real etcd
what else becomes of it once it hears the leader:

- It applies the leader's later writes to its own keys.
- If it starts, it never becomes ready.
- If it is far behind, it gets the leader's database, and is healthy again.

This module also keeps the history that keel compares: the keys of each revision, and the terms of
the entries since a loss.
"""

import io
from functools import partial

from keel.mesh.etcd.backup import raft_log
from keel.places.unit_names import ETCD_UNIT
from tests.fakes import etcd as fake_etcd, raftlog

CATCH_UP_ENTRIES = 100
"""The leader sends its database to a member that lacks more entries."""
LOG_ENTRIES = 200
"""A log's files reach back this far."""
UNAPPLIED = "member/wal/unapplied"
"""The database as it would be with the whole log."""


class Forks:
    def __init__(self, etcd, writes):
        self._etcd = etcd
        self._writes = writes
        self._losses = {}
        """The indexes to which each cluster has gone back, in order."""
        self._forks = {}
        """Each such machine's log, and the number of losses that are a part of its history."""
        self._revisions = {}
        """The keys of each cluster at each revision since its last compaction."""
        self._copied_logs = {}
        """The log of each process that has got the leader's database, up to that copy."""
        self._lost = {}
        """The value that each key had before a loss."""
        etcd.history_of, etcd.data_of = self._history_of, self._data_of
        etcd.is_stuck, etcd.data_at = self._is_stuck, partial(self._data_at, etcd.data_at)
        writes.save_log = partial(self._save_log, writes.save_log)

    def split(self, cluster, index):
        """The cluster continues from this index. Members within the leader's reach follow it."""
        losses = self._losses.setdefault(cluster, [])
        for machine, log in self._writes.logs.items():
            process = self._etcd.processes.get(machine)
            is_away = process is None or not self._etcd.led(process)
            if log and log[0] is cluster and log[3] > index and is_away and not self.has(machine):
                self._forks[machine] = (log, len(losses))
        losses.append(index)
        revisions = self._revisions.get(cluster, {})
        for revision in [one for one in revisions if one > index]:
            self._lost |= revisions[revision].items() - cluster.data.items()
            revisions[revision] = dict(cluster.data)

    def has(self, machine):
        """A machine's fork ends with its data, or when it starts as another member."""
        if machine not in self._forks:
            return False
        log, process = self._forks[machine][0], self._etcd.processes.get(machine)
        is_same = process is None or (process.cluster, process.member) == log[:2]
        return is_same and self._writes.logs.get(machine) == log and self._writes.has_data(machine)

    def keep_from_leading(self, cluster, running):
        """The other voters have entries of a later term."""
        if not self._forks:
            return
        others = [one.member for one in self._following(cluster, running)]
        if others and cluster.leader not in others:
            cluster.leader = min(others)
        for process in running:
            if others and self.has(process.node.name) and self._etcd.led(process):
                self._meet_leader(process)

    def _meet_leader(self, process):
        machine, cluster = process.node.name, process.cluster
        is_far_behind = cluster.index - self._writes.logs[machine][3] > CATCH_UP_ENTRIES
        process.is_held = not is_far_behind and (process.is_held or not process.published)
        process.node.units.unit(ETCD_UNIT).executes = process.is_held
        if is_far_behind:
            del self._forks[machine]
            self._etcd.send_database(machine, term=self._term_of(cluster, cluster.index))
            self._copied_logs[process] = _log_file(process.node).read_bytes()

    def _following(self, cluster, processes):
        voters = (one for one in processes if self._writes.votes(one.node.name))
        led = (one for one in voters if one.cluster is cluster and self._etcd.led(one))
        return [one for one in led if not self.has(one.node.name)]

    def _is_stuck(self, process):
        if not any(map(self.has, self._forks)):
            return False
        following = self._following(process.cluster, self._etcd.processes.values())
        return self.has(process.node.name) or len(following) < process.cluster.quorum()

    def _history_of(self, process, revision):
        machine, losses = process.node.name, self._losses.get(process.cluster, ())
        known = losses[: self._forks[machine][1]] if self.has(machine) else losses
        return sum(index < revision for index in known)

    def _data_of(self, process):
        machine = process.node.name
        return self._writes.disk_of(machine) if self.has(machine) else process.cluster

    def _data_at(self, newest, cluster, revision):
        return newest(cluster, revision) or self._revisions.get(cluster, {}).get(revision)

    def _term_of(self, cluster, index):
        """Each loss begins a term."""
        losses = enumerate(self._losses[cluster], 2)
        return max((term for term, loss in losses if loss < index), default=1)

    def _save_log(self, save_log, machine):
        before = self._writes.logs.get(machine)
        save_log(machine)
        if (process := self._etcd.processes.get(machine)) is None:
            return
        cluster = process.cluster
        revisions = self._revisions.setdefault(cluster, {})
        if self.has(machine):
            self._apply_newest_write(process, revisions.get(cluster.revision - 1))
        elif self._writes.logs.get(machine) is not before:
            revisions[cluster.revision] = dict(cluster.data)
            (process.node.paths.etcd_data / UNAPPLIED).unlink(missing_ok=True)
            if cluster in self._losses:
                self._write_terms(process)

    def _apply_newest_write(self, process, earlier):
        disk = self._writes.disk_of(process.node.name)
        is_later = earlier is not None and process.cluster.revision > disk.revision
        if is_later and self._etcd.led(process) and not process.is_held:
            disk.data |= process.cluster.data.items() - earlier.items()
            disk.members = process.cluster.members
            disk.term = self._writes.logs[process.node.name][2]
            process.node.paths.etcd_database.write_bytes(fake_etcd._database(disk))

    def _write_terms(self, process):
        """Give the log the entries since the first loss, or since the leader's database."""
        cluster, file = process.cluster, _log_file(process.node)
        log = raft_log.read((), io.BytesIO(raw := file.read_bytes()))
        end = log.last.index
        first = max(end - LOG_ENTRIES, process.copied_at or min(*self._losses[cluster], end - 1))
        entries = [(self._term_of(cluster, index), index) for index in range(first, end)]
        entries.append((log.last.term, end))
        begun = self._copied_logs.get(process, raw)
        file.write_bytes(raftlog.continued(begun, voters=sorted(log.voters), entries=entries))

    # --- steps

    def compact(self):
        self._revisions.clear()

    def cut_power_before_apply(self, site, machine, key):
        """The machine loses its power when only its log has the write. Return whether it has."""
        node = site.nodes[machine]
        self._writes.save_logs()
        older = node.paths.etcd_database.read_bytes()
        is_written = self._writes.write(key)
        site.power_off(machine)
        (node.paths.etcd_data / UNAPPLIED).write_bytes(node.paths.etcd_database.read_bytes())
        node.paths.etcd_database.write_bytes(older)
        node.open_member = partial(_apply_log, node.open_member)
        return is_written

    def files_with_lost(self, node, key):
        """Return the names of the snapshots that have the value which the cluster has lost."""
        paths = node.paths
        files = (*paths.snapshots.glob("*.db"), *paths.etcd_data.parent.glob("diverged-*.db"))
        kept = (file for file in files if file != paths.held_snapshot)
        return [file.name for file in kept if (key, self._lost[key]) in _keys_in(file).items()]


def _log_file(node):
    return node.paths.etcd_log / "1.wal"


def _keys_in(database):
    return fake_etcd._restored(database, fake_etcd.Cluster(0, 0, {})).data


def _apply_log(open_member, data):
    if (data / UNAPPLIED).exists():
        (data / UNAPPLIED).replace(data / "member/snap/db")
    return open_member(data)
