"""What etcd does with a voter that has forgotten a part of its log.

The fake etcd assumes that a voter keeps what it has acknowledged. netns/etcd/test_faults.py shows
the two other outcomes with real etcd:

- The voter panics as long as the leader is the one to which it has acknowledged more.
- Together with voters that have missed a write, it can elect a leader that lacks the write.
"""

import json
from functools import partial

from keel.ports.units import UnitFailure
from keel.unit_names import ETCD_UNIT
from tests.simulation.fault import Fault
from tests.simulation.writes import Excuse

PANIC = (
    "tocommit(9) is out of range [lastIndex(8)]. Was the raft log corrupted, truncated, or lost?"
)


class Votes:
    def __init__(self, site):
        self._site = site
        self._etcd = site.world.etcd
        self._etcd._elect = partial(self._elect, self._etcd._elect)
        self.restores = {}
        """The part and the image of each restored machine, until its etcd has caught up."""
        self._excuses = {}
        """Why the manual allows that a restored voter's etcd has started."""
        self.panicking = set()

    def watch(self, node):
        if start := node.units.on_start.get(ETCD_UNIT):
            node.units.on_start[ETCD_UNIT] = partial(self._start, node, start)

    def note_restore(self, machine, part, image):
        self.restores[machine] = (part, image)
        self._excuses.pop(machine, None)

    def _start(self, node, start):
        machine, unit = node.name, node.units.unit(ETCD_UNIT)
        self.panicking.discard(machine)
        unit.failure, unit.output = None, ()
        if machine in self.restores:
            self._excuses[machine] = self._why_undetected(machine)
        has_started = start()
        return False if machine in self.panicking else has_started

    def _why_undetected(self, machine):
        site, (part, image) = self._site, self.restores[machine]
        if not image.is_outdated:
            return Excuse.RECENT_BACKUP
        witnesses = filter(site.node_of, image.witnesses)  # A witness may have left.
        heard = (m for m in witnesses if site.responds(m) and site.reaches(machine, m))
        has_proof = part == "data" or (site.responds(machine) and any(heard))
        return None if has_proof else Excuse.NO_WITNESS

    def _elect(self, elect, cluster, running):
        term = cluster.term
        elect(cluster, running)
        if not (self.restores or self._site.clones.originals) or not cluster.leader:
            return
        writes = self._site.writes
        led = [process for process in running if self._etcd.led(process)]
        forgetful = [one for one in led if writes.has_forgotten(one.node.name)]
        if forgetful and cluster.term != term:
            self._judge_election(cluster, led, forgetful)
        for process in led:
            machine = process.node.name
            if process in forgetful and writes.last_term(process) == cluster.term:
                self._panic(process)
            elif self.restores.pop(machine, None) or process in forgetful:
                writes.save_log(machine)

    def _judge_election(self, cluster, led, forgetful):
        """Any quorum may win an election, so one that lacks a write is enough for a loss."""
        writes = self._site.writes
        voters = {one.node.name: one for one in led if writes.votes(one.node.name)}
        disks = {machine: writes.disk_of(machine) for machine in voters}
        behind = [machine for machine, disk in disks.items() if disk.data != cluster.data]
        culprits = [machine for machine in behind if voters[machine] in forgetful]
        if not culprits or len(behind) < cluster.quorum():
            return
        excuses = list(filter(None, map(self._excuse_of, culprits)))
        if len(behind) - len(culprits) + len(excuses) < cluster.quorum() or excuses == []:
            raise Fault("an acknowledged write is lost", f"{', '.join(culprits)} has forgotten it")
        newest = max((disks[machine] for machine in behind), key=lambda disk: disk.revision)
        writes.go_back(cluster, newest, excuses[0])

    def _excuse_of(self, machine):
        if self._site.clones.has_had_twin(machine):
            return Excuse.TWO_MACHINES
        return self._excuses.get(machine)

    def _panic(self, process):
        node, unit = process.node, process.node.units.unit(ETCD_UNIT)
        del self._etcd.processes[node.name]
        self.panicking.add(node.name)
        unit.active, unit.failed = False, True
        unit.failure = UnitFailure(result="exit-code", invocation_id="panic", seconds_ago=1.0)
        unit.output = (json.dumps({"level": "panic", "msg": PANIC}),)
        self._etcd.start_again(node)
