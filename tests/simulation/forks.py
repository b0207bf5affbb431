"""Members whose logs have entries that their cluster has lost.

Such a member keeps its own keys, and accepts no entry of the leader. It still votes. The scenario
etcd_diverged shows that with real etcd.
"""


class Forks:
    def __init__(self, etcd, writes):
        self._etcd = etcd
        self._writes = writes
        self._losses = {}
        """The indexes to which each cluster has gone back, in order."""
        self._forks = {}
        """Each such machine's log, and the number of losses that are a part of its history."""
        etcd.history_of, etcd.data_of = self._history_of, self._data_of
        etcd.is_stuck = self._is_stuck

    def split(self, cluster, index):
        """The cluster continues from this index. Members within the leader's reach follow it."""
        losses = self._losses.setdefault(cluster, [])
        for machine, log in self._writes.logs.items():
            process = self._etcd.processes.get(machine)
            is_away = process is None or not self._etcd.led(process)
            if log and log[0] is cluster and log[3] > index and is_away and not self.has(machine):
                self._forks[machine] = (log, len(losses))
        losses.append(index)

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
