"""What etcd does with a voter that has forgotten a part of its log.

The fake etcd assumes that a voter keeps what it has acknowledged. netns/etcd/test_faults.py shows
the two other outcomes with real etcd:

- The voter panics as long as the leader is the one to which it has acknowledged more.
- Together with voters that have missed a write, it can elect a leader that lacks the write.
"""

import json
from functools import partial

from keel.places.unit_names import ETCD_UNIT
from keel.ports.units import UnitFailure
from tests.simulation.fault import Fault
from tests.simulation.writes import Excuse

PANIC = (
    "tocommit(9) is out of range [lastIndex(8)]. Was the raft log corrupted, truncated, or lost?"
)


class Votes:
    """A loss is excused only by what the responding members lacked when the voters started."""

    def __init__(self, site):
        self._site = site
        self._etcd = site.world.etcd
        self._etcd._elect = partial(self._elect, self._etcd._elect)
        self.restores = {}
        """The part and the image of each restored machine, until its etcd has caught up."""
        self._proven = set()
        """The restored machines whose restore a responding member could have proven."""
        self._unheard = set()
        """The restored machines whose etcd has started while no other member was within reach."""
        self._offered = {}
        """The newest entry that a responding member had at each machine's last start."""
        self.panicking = set()

    def watch(self, node):
        if start := node.units.on_start.get(ETCD_UNIT):
            node.units.on_start[ETCD_UNIT] = partial(self._start, node, start)

    def note_restore(self, machine, part, image):
        self.restores[machine] = (part, image)
        self._proven.discard(machine)

    def _start(self, node, start):
        machine, unit = node.name, node.units.unit(ETCD_UNIT)
        self.panicking.discard(machine)
        self._note_start(machine)
        has_started = start()
        if machine in self.panicking:
            return False
        unit.failure, unit.output, unit.restarts = None, (), 0
        return has_started

    def _note_start(self, machine):
        site = self._site
        self._offered.pop(machine, None)
        if not (self.restores and site.node_of(machine)):
            return
        others = (m for m in site.nodes if m != machine and site.nodes[m].alive and site.node_of(m))
        in_reach = [other for other in others if site.reaches(machine, other)]
        heard = list(filter(site.responds, in_reach)) if site.responds(machine) else []
        self._offered[machine] = max(map(partial(self._entry_of, like=machine), heard), default=0)
        self._unheard.discard(machine)
        if machine in self.restores and not in_reach:
            self._unheard.add(machine)
        if machine in self.restores and self._has_proof(machine, heard):
            self._proven.add(machine)
        # A member that starts takes its proof to a restored voter that waits for a quorum.
        waiting = (m for m in heard if m in self.restores and m in self._etcd.processes)
        self._proven.update(other for other in waiting if self._has_proof(other, [machine]))

    def _entry_of(self, machine, *, like):
        """Return the last entry on the machine's disk, if it is in the same cluster as `like`."""
        logs = self._site.writes.logs
        log, own = logs.get(machine), logs.get(like)
        is_usable = log and own and log[0] is own[0] and self._site.writes.has_data(machine)
        return log[3] if is_usable else 0

    def _has_proof(self, machine, members):
        """Whether keel's own state, or one of these members, has the later age of the disk."""
        part, image = self.restores[machine]
        return image.is_outdated and (part == "data" or not image.witnesses.isdisjoint(members))

    def _elect(self, elect, cluster, running):
        term = cluster.term
        elect(cluster, running)
        writes = self._site.writes
        writes.forks.keep_from_leading(cluster, running)
        if not (self.restores or self._site.clones.originals) or not cluster.leader:
            return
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
        lacking = [machine for machine, disk in disks.items() if disk.data != cluster.data]
        behind, quorum = self._electorate(lacking, voters)
        culprits = [machine for machine in behind if voters[machine] in forgetful]
        if not culprits:
            return
        excuses = {machine: self._excuse_of(machine, voters) for machine in culprits}
        may_run = [machine for machine in behind if excuses.get(machine, True)]
        excuse = next(filter(None, excuses.values()), None)
        if len(may_run) < quorum or excuse is None:
            raise Fault("an acknowledged write is lost", f"{', '.join(culprits)} has forgotten it")
        if excuse is Excuse.NO_WITNESS:
            self._require_no_witness(may_run, quorum, disks)
        newest = max((disks[machine] for machine in behind), key=lambda disk: disk.revision)
        writes.go_back(cluster, newest, excuse)

    def _electorate(self, lacking, voters):
        """Return the voters that can elect one of `lacking` by themselves, and how many of them
        it needs. A candidate counts the voters that its own log lists."""
        for machine in lacking:
            log, candidate = self._site.writes.logs.get(machine), voters[machine]
            listed = log[4] if log and candidate.member in log[4] else []
            asked = (other for other in lacking if voters[other].member in listed)
            reached = [other for other in asked if self._etcd.reaches(candidate, voters[other])]
            if len(reached) > len(listed) // 2:
                return reached, len(listed) // 2 + 1
        return [], 0

    def _excuse_of(self, machine, voters):
        if self._site.clones.has_had_twin(machine):
            return Excuse.TWO_MACHINES
        if machine not in self.restores or machine in self._proven:
            return None
        # A voter that has started alone could have waited for the proof.
        is_hasty = machine in self._unheard and self._has_proof(machine, voters)
        return None if is_hasty else Excuse.NO_WITNESS

    def _require_no_witness(self, behind, quorum, disks):
        """A voter that has heard of a write that they all lack must not vote with them."""
        newest = max(disks[machine].revision for machine in behind)
        aware = [machine for machine in behind if self._offered.get(machine, 0) > newest]
        if len(behind) - len(aware) < quorum:
            detail = f"{', '.join(aware)} has voted, although a responding member had it"
            raise Fault("an acknowledged write is lost", detail)

    def _panic(self, process):
        node, unit = process.node, process.node.units.unit(ETCD_UNIT)
        del self._etcd.processes[node.name]
        self.panicking.add(node.name)
        unit.active, unit.failed, unit.restarts = False, True, 1
        unit.failure = UnitFailure(result="exit-code", invocation_id="panic", seconds_ago=1.0)
        unit.output = (json.dumps({"level": "panic", "msg": PANIC}),)
        self._etcd.start_again(node)
