"""A copy of etcd's database that takes hours.

etcd cannot resume a copy. So the copy begins again after a restart of either end, and after a
change of the leader. A former leader goes on sending until its copy would have ended. The receiver
takes no part in Raft meanwhile. If the others have no quorum without it, the copy ends at once.
"""

import os
from dataclasses import dataclass
from functools import partial

from keel.places.unit_names import ETCD_UNIT
from keel.ports.etcd import Transfers
from tests.fakes import boltdb
from tests.fakes.etcd import Process

OVERDUE_SECONDS = 600.0
PARTIAL_FILE = boltdb.database({}, {}, {}, bytes(1 << 16))[: 1 << 15]


@dataclass(eq=False)
class Copy:
    sender: Process
    receiver: Process
    began: float
    ends: float


class LongCopies:
    def __init__(self, site):
        self._site = site
        self._etcd = site.world.etcd
        self._seconds = {}
        """How long the copy takes, for each machine that needs one at its next start."""
        self._copies = {}
        self._useless = []
        """The copies that former leaders still send."""
        self._is_installed = False
        self.interruptions = 0
        """How often a copy has ended because etcd has stopped at one of its ends."""

    def plan(self, machine, hours):
        if not self._is_installed:
            self._is_installed = True
            self._etcd.reaches = partial(self._reaches, self._etcd.reaches)
            self._etcd.settle = partial(self._settle, self._etcd.settle)
        self._seconds[machine] = hours * 3600.0

    def finish_all(self):
        self._seconds.clear()
        for copy in (*self._copies.values(), *self._useless):
            copy.ends = 0.0
        self._etcd.settle()

    def _reaches(self, reaches, one, other):
        is_copying = one.is_held or other.is_held
        return not is_copying and reaches(one, other)

    def _settle(self, settle):
        for machine in self._seconds:
            process = self._etcd.processes.get(machine)
            if process and not process.published:
                process.is_held = True
        settle()
        now = self._site.clock.monotonic()
        for copy in [one for one in self._useless if one.ends <= now]:
            self._useless.remove(copy)
            copy.sender.transfers = Transfers()
        for machine in {*self._seconds, *self._copies}:
            self._advance(machine, now)
        settle()

    def _advance(self, machine, now):
        receiver, copy = self._etcd.processes.get(machine), self._copies.get(machine)
        sender = receiver and receiver.is_held and self._leader_for(receiver)
        if copy and now >= copy.ends:
            self._seconds.pop(machine, None)
        if copy and (
            machine not in self._seconds or (copy.sender, copy.receiver) != (sender, receiver)
        ):
            self._end(copy)
            copy = None
        if not receiver or not receiver.is_held:
            return
        if not sender or machine not in self._seconds:
            self._seconds.pop(machine, None)
            receiver.is_held = False
            self._show_start(receiver, now)
            return
        self._show(copy or self._begin(sender, receiver, now), now)

    def _leader_for(self, receiver):
        cluster, net = receiver.cluster, self._site.world.net
        for process in self._etcd.processes.values():
            is_leader = process.cluster is cluster and process.member == cluster.leader
            is_listed = receiver.member in cluster.members
            if is_leader and is_listed and net.connected(process.node, receiver.address):
                return process
        return None

    def _begin(self, sender, receiver, now):
        machine = receiver.node.name
        self._site.say(f"    {sender.node.name} begins to send its database to {machine}")
        copy = self._copies[machine] = Copy(sender, receiver, now, now + self._seconds[machine])
        sender.transfers = Transfers(sends_to=frozenset({receiver.member}))
        receiver.transfers = Transfers(receives_from=frozenset({sender.member}))
        member = receiver.cluster.members[receiver.member]  # The leader commits these for it.
        member.name, member.client_urls = receiver.name, (f"https://[{receiver.address}]:2379",)
        return copy

    def _show(self, copy, now):
        node = copy.receiver.node
        file = node.paths.etcd_raft_snapshots / "tmp1"
        if not file.exists():
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(PARTIAL_FILE)
        written = node.clock.now().timestamp()
        os.utime(file, (written, written))
        os.utime(file.parent, (written, written - (now - copy.began)))
        self._show_start(copy.receiver, now)

    @staticmethod
    def _show_start(process, now):
        unit = process.node.units.unit(ETCD_UNIT)
        unit.is_overdue = process.is_held and now - process.started_at > OVERDUE_SECONDS
        unit.comes_up = process.is_held and not unit.is_overdue

    def _end(self, copy):
        machine, running = copy.receiver.node.name, self._etcd.processes.values()
        del self._copies[machine]
        copy.receiver.transfers = Transfers()
        copy.receiver.node.units.unit(ETCD_UNIT).comes_up = False
        (copy.receiver.node.paths.etcd_raft_snapshots / "tmp1").unlink(missing_ok=True)
        if copy.sender in running and copy.receiver in running and machine in self._seconds:
            self._useless.append(copy)
            return
        copy.sender.transfers = Transfers()
        if machine in self._seconds:
            self._site.say(f"    the copy for {machine} is interrupted")
            self.interruptions += not self._must_end(copy)

    def _must_end(self, copy):
        """Neither a removal nor the replacement of a stolen root waits for a copy."""
        sender, receiver = copy.sender, copy.receiver
        has_new_root = not (sender.knows(receiver) and receiver.knows(sender))
        return has_new_root or not {sender.node.name, receiver.node.name} <= {*self._site.members()}
