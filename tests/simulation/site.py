"""The machines of one simulation: what the operator knows about them, their timers, and typing.

A *machine* is called by its host name, which is one letter. Its name in the mesh can differ,
because the new machine of a replacement gets the name of the dead one.
"""

import json
import math
import re
import shlex
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from string import ascii_lowercase

from keel.mesh.etcdstate.state import State
from keel.mesh.membership import members, roster
from keel.mesh.node import store
from keel.mesh.reach.path_policy import CHECK_SECONDS
from keel.places.unit_names import FAST_TIMER, SYNC_TIMER, TEND_TIMER
from keel.results.errors import Exit, Internal, KeelError
from keel.values.types import RELAY_NETWORK
from tests.fakes.effects import Crash
from tests.flow.commands import typed
from tests.flow.held import status_json
from tests.simulation import judge
from tests.simulation.clocks import Clocks
from tests.simulation.clones import Clones
from tests.simulation.conduct import Conduct
from tests.simulation.copies import BackupServer
from tests.simulation.disks import Disks
from tests.simulation.fault import Fault
from tests.simulation.long_copies import LongCopies
from tests.simulation.services import Services
from tests.simulation.timeouts import Timeouts
from tests.simulation.votes import Votes
from tests.simulation.writes import Writes

TIMER_SECONDS = {SYNC_TIMER: 60.0, TEND_TIMER: 300.0, FAST_TIMER: 5.0}
PLAYED_SECONDS = 25.0
"""The end of a long pause, in which keepalives are sent. The time before it is skipped."""
FOLLOW_SECONDS = 180.0
"""--follow waits for an offline member without a limit, so the operator presses Ctrl-C."""
MAX_FAST_ROUNDS = 6
MAX_KICKS = 25
"""How often passes may start further passes before a timer has run."""


@dataclass(frozen=True)
class Result:
    """The outcome of a command. `status` is None if the command was killed."""

    status: int | None
    document: dict = field(default_factory=dict)
    notes: tuple[str, ...] = ()

    @property
    def rule(self):
        return self.document.get("rule") or self.document.get("code")

    @property
    def hint(self):
        hints = [note.partition("hint: ")[2] for note in self.notes if "hint: " in note]
        return self.document.get("remedy") or ". ".join(hints)


@dataclass(frozen=True)
class Typed:
    machine: str
    line: str
    named: list[str]
    """The machines that the names in the line meant at that time."""
    result: Result


@dataclass
class Kill:
    """Stops keel on a machine before one of its effects. A power cut stops etcd too."""

    machine: str
    effect: str
    """The effect's number, or a part of its text."""
    is_power_cut: bool
    has_struck: bool = False


class Site:
    def __init__(self, world, seed, say):
        self.world = world
        self.nodes = world.net.nodes
        self.clock = world.net.clock
        self.seed = seed
        self.say = say
        self.dead = set()
        """The machines that the operator has lost permanently."""
        self.stolen = set()
        """The lost machines that keep running, in the hands of a thief."""
        self.moves = []
        """The machines that have got a new address."""
        self.has_been_cut = False
        self.history = []
        self.detours = []
        """The rule of each refusal that a hint has led to (judge.py)."""
        self.backups = BackupServer(world.scratch())
        self.writes = Writes(self)
        self.conduct = Conduct(self)
        self.clocks = Clocks(self)
        self.clones = Clones(self)
        self.disks = Disks(self)
        self.long_copies = LongCopies(self)
        self.timeouts = Timeouts(self)
        self.votes = Votes(self)
        self.services = Services(self)
        self._due = {}
        self._member_keys = {}
        self._is_in_pass = False
        for machine in self.nodes:
            self._prepare(machine)
        self.writes.save_logs()

    # --- machines

    def _prepare(self, machine):
        node = self.nodes[machine]
        node.random._random.seed(f"{self.seed}/{machine}")
        for watcher in (self.writes, self.conduct, self.disks, self.timeouts, self.votes):
            watcher.watch(node)
        self.backups.serve(node)

    def new_machine(self):
        """Return a running machine that has never tried to join."""
        for machine in ascii_lowercase:
            if machine not in self.nodes:
                self.world.node(machine)
                self._prepare(machine)
            node = self.nodes[machine]
            if node.alive and not any((node.root / "var/lib/keel").iterdir()):
                return machine
        raise Fault("the operator has run out of machines")

    def is_on(self, machine):
        """Whether the operator can type on the machine."""
        is_usable = machine not in self.dead and machine not in self.disks.hung
        return machine in self.nodes and self.nodes[machine].alive and is_usable

    def responds(self, machine):
        """Whether the machine is on, and no fault spoils its requests and answers."""
        is_disturbed = self.timeouts.planned or machine in self.timeouts.slow or self.clocks.wrong()
        return self.is_on(machine) and not is_disturbed and not self.clones.running()

    def power_off(self, machine):
        self.nodes[machine].power_off()
        self.disks.resume(machine)

    def boot(self, machine):
        self.power_off(machine)
        self.world.boot(machine)

    def heal(self):
        """Repair all links, clocks and programs."""
        self.services.crashed.clear()
        self.world.net.heal()
        self.timeouts.planned = None
        self.timeouts.slow.clear()
        self.long_copies.finish_all()
        for machine in self.clocks.wrong():
            self.clocks.set(machine, "0")

    def discard(self, machine):
        self.power_off(machine)
        self.clones.shut_down(machine)
        self.dead.add(machine)

    def call(self, machine, name):
        spec = self.nodes[machine].paths.spec
        spec.write_text(re.sub(r"\{name: \w+\}", f"{{name: {name}}}", spec.read_text()))

    def may_vote(self, machine):
        return "cloud_advanced" in self.nodes[machine].paths.spec.read_text()

    def reaches(self, machine, other):
        return self.world.net.connected(self.nodes[machine], self.node_of(other).address)

    def is_public(self, machine):
        return self.nodes[machine].nat == "open"

    def public_first(self, machines):
        return sorted(machines, key=lambda machine: not self.is_public(machine))

    def endpoint_of(self, machine):
        return self.nodes[machine].endpoint(self.world.spec(machine).network.wireguard.port)

    def has_nat(self):
        return not all(map(self.is_public, self.nodes))

    def node_of(self, machine):
        """Return the machine's state of the mesh, or None if it is in no mesh or a copy."""
        is_known = machine in self.nodes and machine not in self.clones.originals
        return store.load(self.nodes[machine].host) if is_known else None

    def in_mesh(self):
        """Return the running machines that have the state of a member, even if it is outdated."""
        return [machine for machine in self.nodes if self.is_on(machine) and self.node_of(machine)]

    def members(self):
        """Return the machines, on or off, that are members by the records of all machines together.

        The records of a dead machine do not count, and neither does an unconfirmed join.
        """
        loaded = {machine: node for machine in self.nodes if (node := self.node_of(machine))}
        rosters = {
            roster.digest(node.roster): node.roster
            for machine, node in loaded.items()
            if machine not in self.dead and not self.is_joining(machine)
        }
        digests = frozenset(rosters)
        if digests not in self._member_keys:
            self._member_keys[digests] = _member_keys(*rosters.values())
        keys = self._member_keys[digests]
        return [m for m, node in loaded.items() if node.key in keys and not node.is_removed]

    def is_joining(self, machine):
        host = self.nodes[machine].host
        return bool(host.files.names(host.paths.pending_joins))

    def living_members(self):
        return [machine for machine in self.members() if machine not in self.dead]

    def running_members(self):
        return [machine for machine in self.members() if self.is_on(machine)]

    def signs(self, machine):
        try:
            return State(self.nodes[machine].host).authority is not None
        except KeelError:
            return False

    def signers(self):
        return [machine for machine in self.running_members() if self.signs(machine)]

    def served_cluster(self, machine):
        """Return the cluster whose leader the machine's etcd hears, if any."""
        process = self.world.etcd.processes.get(machine)
        return process.cluster if process and self.world.etcd.led(process) else None

    def serving_cluster(self):
        """Return the newest cluster, if it has a leader that a member hears."""
        self.world.etcd.settle()
        served = map(self.served_cluster, self.running_members())
        return next((one for one in served if one in self.world.etcd.births()[-1:]), None)

    def status(self, machine):
        self.services.work()
        self.clones.take_tunnels(machine)
        status = status_json(self.nodes[machine].host)
        for warning in status["warnings"]:
            judge.check_removals(self, machine, warning)
        return status

    def name_of(self, machine, *, on):
        """Return the machine's name in the mesh, as keel shows it on another machine."""
        here, there = self.node_of(on), self.node_of(machine)
        return here.name_of(there.key) if here and there else machine

    def machine_called(self, name, *, on):
        """Return the machine that has this name, or None. A member comes before a removed one."""
        here = self.node_of(on)
        if here is None:
            return None
        plain, _, digits = name.partition("~")
        machines = {node.key: machine for machine in self.nodes if (node := self.node_of(machine))}
        void = machines if digits else ()  # Such a key was admitted by a stolen member.
        names = {member.key: member.name for member in here.view.members}
        for key in (*names, *here.view.removed, *void):
            known_as = names.get(key) or members.name_of(here.roster, key)
            if key.startswith(digits) and known_as == plain:
                return machines.get(key)
        return None

    def machines_in(self, line, *, on):
        names = (word for word in shlex.split(line) if len(word.partition("~")[0]) == 1)
        return [machine for name in names if (machine := self.machine_called(name, on=on))]

    # --- time

    def settle(self, check=lambda: None):
        """Wait for the slow timers, and for the work that they begin."""
        self.wait(300)
        for _ in range(MAX_FAST_ROUNDS):
            self.wait(10)
            check()
            if not any(self.nodes[m].units.unit(FAST_TIMER).active for m in self.in_mesh()):
                break

    def wait(self, seconds):
        """Run every timer that is due once, and let the time pass."""
        self._run_timers()
        self.clones.take_turns()
        self.clock.leap(max(0.0, seconds - PLAYED_SECONDS))
        # Two moved machines need a relay too.
        if self.has_nat() or len(set(self.moves)) > 1 or self._lacks_relay():
            self.find_paths(min(seconds, PLAYED_SECONDS))
        else:
            self.clock.sleep(min(seconds, PLAYED_SECONDS))
        self.writes.save_logs()

    def _lacks_relay(self):
        """Whether a pair that was cut still uses a relay, although at most two members run."""
        if not self.has_been_cut or len(self.running_members()) > 2:
            return False
        devices = (one for node in self.nodes.values() for one in node.wireguard.devices.values())
        endpoints = (peer.endpoint for device in devices for peer in device.peers.values())
        return any(endpoint and endpoint.host in RELAY_NETWORK for endpoint in endpoints)

    def find_paths(self, seconds):
        """Let the time pass with the path finders at their real pace."""
        for _ in range(math.ceil(seconds / CHECK_SECONDS)):
            self.clock.sleep(CHECK_SECONDS)
            for machine in self._with_timers():
                self._check_paths(machine)

    def _with_timers(self):
        members = [m for m, node in self.nodes.items() if node.alive and self.node_of(m)]
        return members + self.clones.running()

    def _check_paths(self, machine):
        world, node = self.world, self.nodes[machine]
        if node.wireguard.devices and self.node_of(machine):
            world._run(node, lambda node: world.path_finder(node.name).check())
            world.keep_fence(machine)

    def _run_timers(self):
        world = self.world
        for machine in self._with_timers():
            node = self.nodes[machine]
            self.clones.take_tunnels(machine)
            if self._is_due(node, SYNC_TIMER):
                world._run(node, world._quiet_sync)
            if self._is_due(node, TEND_TIMER) or self._is_due(node, FAST_TIMER):
                world._run(node, world._quiet_tend)
            self._check_paths(machine)
        self.run_kicked()

    def _is_due(self, node, timer):
        now = self.clock.monotonic()
        if not node.units.unit(timer).active or now < self._due.get((node.name, timer), 0.0):
            return False
        self._due[node.name, timer] = now + TIMER_SECONDS[timer]
        return True

    def run_kicked(self):
        """Run the passes that commands, messages and other passes have started."""
        began = self.clock.monotonic()
        for _ in range(MAX_KICKS):
            self.writes.save_logs()
            kicks, self.world.kicks = self.world.kicks, []
            if not kicks:
                break
            for kick in kicks:
                kick()
        else:
            passes = sorted({kick.args[1].__name__ for kick in self.world.kicks})
            # Passes that wait for timeouts are no faster than their timer.
            if self.clock.monotonic() - began < MAX_KICKS * TIMER_SECONDS[FAST_TIMER]:
                raise Fault("passes keep starting each other", ", ".join(passes))
        for machine, error in self.world.refused:
            if isinstance(error, Internal):
                raise Fault("a pass has failed with a bug", f"{machine}: {error.summary()}")
        self.world.refused.clear()

    def has_kicked_pass(self, machine):
        return any(kick.args[0].name == machine for kick in self.world.kicks)

    def _sleep_in_command(self, node, interrupt_at, seconds):
        """The timers of all machines run while a command waits."""
        self.clock.sleep(seconds)
        is_on_terminal = not self._is_in_pass and self.conduct.is_in_command()
        if is_on_terminal and self.clock.monotonic() > interrupt_at:
            raise KeyboardInterrupt
        holds_state = node.paths.lock in node.locks.held  # No request to this node would succeed.
        if self._is_in_pass or holds_state or seconds < 0.5:
            return
        self._is_in_pass = True
        try:
            self._run_timers()
        finally:
            self._is_in_pass = False

    # --- commands

    def type(self, machine, line, kill=None):
        """Run `keel LINE --json` on the machine."""
        node = self.nodes[machine]
        self.clones.take_tunnels(machine)
        self.writes.save_logs()
        if not self.node_of(machine):  # The channel starts again when the machine joins.
            self.world._finders.pop(machine, None)
            self.world._handlers.pop(machine, None)
        result, named = Result(None), self.machines_in(line, on=machine)
        with self.conduct.during(machine, line, kill) as command, self.writes.during(command):
            with self._waiting(node, line), self._killing(kill):
                status, out, notes = typed(self.world, machine, f"{line} --json")
                result = Result(status, _last_document(out), tuple(notes))
            command.status = result.status
            self.say(f"    {machine}# keel {line}: {_describe(result)}")
        self.history.append(Typed(machine, line, named, result))
        chosen = [machine] if line.startswith("mesh leave") else named
        judge.check_removals(self, machine, result.document, chosen)
        if result.status == Exit.INTERNAL:
            raise Fault("a command has failed with a bug", result.document.get("summary"))
        return result

    @contextmanager
    def _waiting(self, node, line):
        patience = FOLLOW_SECONDS if "--follow" in line else math.inf
        node.clock.sleep = partial(self._sleep_in_command, node, self.clock.monotonic() + patience)
        try:
            yield
        finally:
            del node.clock.sleep

    @contextmanager
    def _killing(self, kill):
        if kill is None or not self.is_on(kill.machine):
            yield
            return
        victim = self.nodes[kill.machine]
        victim.new_life()
        if kill.effect.isdigit():
            victim.effects.crash_at = int(kill.effect)
        else:
            victim.effects.crash_on = lambda effect: kill.effect in effect
        with suppress(Crash):
            yield
        if kill.is_power_cut and not victim.effects.dead:
            self.run_kicked()  # The power may also fail in a pass that the command has started.
        effect = victim.effects.crashed_before
        victim.new_life()
        if effect is not None:
            kill.has_struck = True
            self.say(f"    keel on {kill.machine} stops before: {effect[:100]}")
            if kill.is_power_cut:
                self.conduct.check_quorum()  # A join may have ended while this `accept` waited.
                self.power_off(kill.machine)


def _member_keys(*rosters):
    if not rosters:
        return set()
    united = roster.merge(rosters[0], [raw for other in rosters for raw in other.raws.values()])
    return {member.key for member in members.view(united.roster).members}


def _last_document(out):
    """A command may print one document for each stage of its work."""
    return json.loads(out[out.rfind("\n{") + 1 :]) if out else {}


def _describe(result):
    if result.status is None:
        return "killed"
    document = result.document
    said = [document.get("rule"), document.get("summary"), document.get("remedy"), *result.notes]
    is_quiet = result.status == Exit.DONE
    return f"status {result.status}" + "".join(f" | {x}" for x in said if x and not is_quiet)
