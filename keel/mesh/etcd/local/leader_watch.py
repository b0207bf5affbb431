"""Starts a tend when this node's etcd has lost its leader, and when etcd has a leader again.

The first tend saves etcd's data, and the second compares that data with the other voters
(keel.mesh.etcd.cluster.divergence). The timers would take a minute or more for each. The channel's
process runs this watch.
"""

from keel.mesh.etcdstate import Stage, files
from keel.mesh.node import units
from keel.ports import Deadline, Host
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST

CHECK_SECONDS = 1.0
IDLE_SECONDS = 10.0  # between two requests to an etcd that has a leader
ELECTION_SECONDS = 4.0  # An ordinary election starts no tend.
STATUS_SECONDS = 5.0


class LeaderWatch:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._next_request = Deadline.after(host.clock, IDLE_SECONDS)
        self._election: Deadline | None = None
        self._is_lost = False

    def check(self) -> None:
        host = self._host
        if not self._next_request.passed(host.clock):
            return
        self._next_request = Deadline.after(host.clock, IDLE_SECONDS)
        if files.load_cluster(host).stage is not Stage.FORMED:
            return
        try:
            has_leader = bool(host.etcd_at(LOCALHOST).status(timeout_seconds=STATUS_SECONDS).leader)
        except EtcdError:
            return
        if has_leader:
            self._election = None
        else:
            self._election = self._election or Deadline.after(host.clock, ELECTION_SECONDS)
            self._next_request = Deadline.after(host.clock, CHECK_SECONDS)
        is_lost = self._election is not None and self._election.passed(host.clock)
        if is_lost != self._is_lost:
            self._is_lost = is_lost
            units.trigger_tend(host)
