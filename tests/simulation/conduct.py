"""The rules for each command that is typed.

- A command that exits with status 3 has changed nothing, on any machine. Only a join that
  continues an interrupted one has first set up its own machine again.
- A command does not cost a healthy quorum, unless its plan says so. With three or more voters, that
  includes the seconds of a restart. Fewer voters cannot restart without a pause.
- `keel spec apply` changes nothing while `keel diff` is empty.
- No etcd starts with a quota that stops the writes of a cluster which has a leader without it.
"""

import re
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from keel.mesh.etcd.local import disk_counter
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import Exit
from tests.fakes.etcd import Cluster
from tests.flow.commands import typed
from tests.simulation.fault import Fault

DRASTIC = re.compile(r"mesh (remove|leave|replace|etcd (replace-ca-now|signer replace))\b")
"""Only these commands may plan an outage, so only their plans are read."""
OUTAGE = re.compile(r"accept-outage|no quorum|ends the etcd cluster|unavailable")
CHANGE = re.compile(rf"etcd answer |(stop|restart) {ETCD_UNIT}")
"""The effects that change something other than a file."""
OBSERVATIONS = re.compile(
    r"run/|var/lib/keel/mesh/(reach.json|clock.json|told-removed)"
    r"|var/lib/keel/etcd/restored.json|var/lib/keel/snapshots/(salvaged|failure.json)|.*keel-tmp$"
)
"""A command's checks may store what they have seen, use a working copy, and pass records on."""
JOIN_KEYS = "var/lib/keel/mesh/pending-join/"
"""A refused join keeps its new keys, by which the inviter recognizes the next attempt."""
RECORDS = "var/lib/keel/mesh/roster/"
RECORD_FILES = "var/lib/keel/mesh/recovery/"
"""Records name these files by their hashes. A check may fetch such a file, but not remove it."""


@dataclass
class Command:
    machine: str
    line: str
    cluster: Cluster | None = None
    """The cluster that must keep its quorum."""
    effects: list[tuple[str, str]] = field(default_factory=list)
    status: int | None = None

    def fault(self, kind, detail=""):
        return Fault(kind, f"{self.machine}# keel {self.line}\n{detail}")


class Conduct:
    def __init__(self, site):
        self._site = site
        self._actor = None
        """The command that is running, or None while one of systemd's units runs."""
        self._unjudged = None
        site.world._run = self._as_unit(site.world._run)

    def watch(self, node):
        node.effects.happen = partial(self._happen, node, node.effects.happen)
        if stop := node.units.on_stop.get(ETCD_UNIT):
            node.units.on_stop[ETCD_UNIT] = partial(self._stop_etcd, node, stop)
            guards = self._site.world.etcd.guards
            guards[node.name] = self._as_unit(guards[node.name])
            start = node.units.on_start[ETCD_UNIT]
            node.units.on_start[ETCD_UNIT] = partial(self._start_etcd, node, start)

    @contextmanager
    def during(self, machine, line, kill):
        """The caller sets the status of the command that this yields."""
        with self._site.timeouts.paused():
            command = Command(machine, line, self._cluster_to_keep(machine, line))
            has_no_work = line == "spec apply" and not typed(self._site.world, machine, "diff")[0]
        records = self._records()
        continues_join = line.startswith("mesh join") and self._site.is_joining(machine)
        node = self._site.nodes[machine]
        undoable = {
            path: _content(path)
            for path in (node.paths.pending_change, node.paths.etcd_proxy_drop_in)
        }
        unconfirmed = self._with_pending_change() - {machine}
        with self._acting(command):
            yield command
        if kill is not None and kill.has_struck:
            if self._actor and kill.is_power_cut:  # It has struck during a waiting `accept` too.
                self._actor.cluster = None
            return
        self._unjudged = command
        # The timer may have undone a network change, and a unit's effects are not recorded.
        restored = tuple(
            str(path.relative_to(node.root))
            for path, before in undoable.items()
            if _content(path) == before
        )
        command.effects = [
            (where, effect)
            for where, effect in command.effects
            if where != machine or not effect.endswith(restored)
        ]
        overdue = unconfirmed - self._with_pending_change()  # Their time ended during the command.
        command.effects = [effect for effect in command.effects if effect[0] not in overdue]
        if continues_join:
            command.effects = [effect for effect in command.effects if effect[0] != machine]
        if command.status == Exit.REFUSED and (changes := self._changes(command, records)):
            raise command.fault("a refused command has changed something", "\n".join(changes))
        if has_no_work:
            cache = str(node.paths.spec_cache.relative_to(node.root))
            if changes := [one for one in self._changes(command, records) if cache not in one]:
                raise command.fault("apply has changed what diff did not show", "\n".join(changes))

    def is_in_command(self):
        """False while a unit runs in the meantime, such as etcd's start guard."""
        return self._actor is not None

    def _with_pending_change(self):
        nodes = self._site.nodes
        return {machine for machine in nodes if nodes[machine].paths.pending_change.exists()}

    def check_quorum(self):
        """Judge the last command, together with the passes that it has started."""
        command, self._unjudged = self._unjudged, None
        if command and command.cluster and not self._site.serving_cluster():
            raise command.fault("a command has cost the quorum")

    def _cluster_to_keep(self, machine, line):
        site = self._site
        if self._needs_unfit_voter() or site.clones.running():  # A copy takes tunnels at any time.
            return None
        if site.timeouts.slow and line.startswith("mesh etcd replace-ca-now"):
            return None  # Its plan stops writes until the members have the record of the new root.
        if site.serving_cluster() and DRASTIC.match(line):
            said = site.nodes[machine].console.said
            said.clear()
            _, plan, notes = typed(site.world, machine, f"{line} --dry-run --json")
            if OUTAGE.search(" ".join([plan, *notes, *said])):
                return None
        return site.serving_cluster()

    def _needs_unfit_voter(self):
        """A quorum is not healthy if it needs a voter that is removed, known to be restored, or
        in an interrupted `rotate-key`.

        It ends as soon as any exchange spreads the removal or the key, or the voter's etcd stops.
        """
        site, cluster = self._site, self._site.serving_cluster()
        if cluster is None:
            return False
        voters = [
            m for m in site.nodes if site.served_cluster(m) is cluster and site.writes.votes(m)
        ]
        members = [m for m in site.members() if m in voters and not site.node_of(m).key_rotation]
        kept = [
            m for m in members if not disk_counter.is_restored(site.nodes[m].host, site.node_of(m))
        ]
        return len(kept) < cluster.quorum() <= len(voters)

    def _start_etcd(self, node, start):
        etcd = self._site.world.etcd
        serving = [one for one in etcd.processes.values() if etcd.led(one)]
        has_started = start()
        process = etcd.processes.get(node.name)
        if has_started and process and etcd.led(process) and etcd.quota_of(process) < etcd.used:
            cluster = process.cluster
            others = [one for one in serving if one.cluster is cluster]
            has_room = all(etcd.quota_of(one) > etcd.used for one in others) and not cluster.full
            if others and has_room:
                raise Fault("a start has stopped all writes", f"the quota of {node.name}")
        return has_started

    def _stop_etcd(self, node, stop):
        cluster = self._actor and self._actor.cluster
        must_serve = cluster and cluster.leader and node.alive and len(cluster.voters()) >= 3
        stop()
        if must_serve and not cluster.leader:
            raise self._actor.fault("a command has cost the quorum", f"etcd stops on {node.name}")

    @contextmanager
    def _acting(self, actor):
        outer, self._actor = self._actor, actor
        try:
            yield
        finally:
            self._actor = outer

    def _as_unit(self, run):
        def unit(*arguments):
            with self._acting(None):
                return run(*arguments)

        return unit

    def _happen(self, node, happen, effect):
        happen(effect)
        if self._actor is None:
            return
        _, is_unlink, path = effect.partition("disk unlink ")
        if not is_unlink or (node.root / path).exists():
            self._actor.effects.append((node.name, effect))

    def _records(self):
        """Return the signed decisions that any machine has. A self record only describes a node."""
        nodes = filter(None, map(self._site.node_of, self._site.nodes))
        entries = (entry for node in nodes for entry in node.roster.entries.items())
        return {name: entry.kind for name, entry in entries if entry.kind != "self"}

    def _changes(self, command, old_records):
        new = {name: kind for name, kind in self._records().items() if name not in old_records}
        changes = [f"{m}: {effect}" for m, effect in command.effects if CHANGE.match(effect)]
        for machine, path in sorted(_changed_files(command.effects)):
            if path.startswith(RECORDS):
                changes += [f"{machine}: a new record: {new[name]}" for name in new if name in path]
            elif path.startswith(RECORD_FILES) and (self._site.nodes[machine].root / path).exists():
                continue
            elif not OBSERVATIONS.match(path) and not path.startswith(JOIN_KEYS):
                changes.append(f"{machine}: {path}")
        return changes


def _content(path):
    return path.read_bytes() if path.exists() else None


def _changed_files(effects):
    """A file that the command has written and removed again does not count.

    The same holds for a directory, with all its files.
    """
    changed, made = set(), set()
    for machine, effect in effects:
        match effect.split():
            case ["disk", "rename", path, "->", to] if (machine, path) in made and "keel-tmp" in to:
                # The removal of a directory begins with this step.
                changed -= {(machine, file) for _, file in changed if file.startswith(f"{path}/")}
            case ["disk", "rename" | "link", _, "->", path] | ["disk", "create" | "write_at", path]:
                changed.add((machine, path))
            case ["disk", "unlink", path]:
                changed ^= {(machine, path)}
            case ["disk", "mkdir", path]:
                made.add((machine, path))
    return changed
