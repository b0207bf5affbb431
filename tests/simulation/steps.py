"""Carries out the steps of a sequence.

A sequence has one step on each line, and begins with `start`. Comments begin with #.

    start 3 key 17    a mesh of 1 to 5 members, with `key` or `no-key` for recovery, and a seed.
                      With `relay` before the seed, all members but a are behind NAT.
                      With `past`, c has lost its data once, and has joined as a learner
    b# mesh LINE      type `keel mesh LINE` on b; vault.py describes placeholders such as {key}
    join              join a new machine with the oldest token that has not been used
    join --no-etcd    the same, for a member that runs no etcd. Any other option of `join` works too
    rejoin b          the same on b, which has left the mesh
    reconnect         join a cut-off member with the oldest token that a new relay has printed
    again             type the last command that was killed again
    kill b 12         in the next command, kill keel on b before its twelfth effect. Other words
                      than a number mean the first effect whose text has these words
    power-cut b 12    the same, but b is off afterwards
    hurry             the next step does not wait for the passes that it starts
    off b, on b       cut b's power; boot or reboot b
    together b c      boot both, faster than etcd elects a leader
    die b             b never runs again
    steal b           b keeps running, but the operator cannot type on it
    move b            b gets another public address
    wipe b            b loses etcd's data
    call d a          set the name a in the spec of d, which is in no mesh
    edit b port       change a setting in b's spec: port, quota, copies, alerts or ipv4
    quota b 64        set etcd.quota_mb in b's spec, also on a machine that joins later
    grow 272          the database grows to so many MB, or until it reaches a member's quota
    fill b 15         b's disk has only so many MB free. With 0, keel and etcd cannot write
    declare b         b runs the service shop, and has it in its spec; with `etcd` also credentials
    withdraw b        b's spec loses that service
    crash b           that program is down until the links are repaired
    update            apt offers a security update of etcd
    image b           save an image of b's disks
    restore b disk    b is off, and has that image: the `disk`, etcd's `data` or keel's `state`
    migrate b         the same for the whole disk, on other hardware with another address
    clone b           a new machine boots from a copy of b's disk, while b keeps running
    hang b disk       writes to b's `disk`, or only to etcd's `data`, block until b boots
    resume b          that disk works again
    clock b -3d       b's clock is wrong by minutes (m), days (d) or years (y). 0 corrects it
    timeout 12        in the next step, the twelfth request or answer times out. Other words than a
                      number mean the first one whose text has these words
    slow b            all large answers on b's link time out
    long-copy b 5     at its next start, b's etcd needs a copy of the database that takes five hours
    cut ab cd, heal   drop all packets between a or b and c or d; repair all links
    wait 60           let so many seconds pass. `hours 2` and `days 20` do the same
    put KEY           overwrite a key in etcd
    delete KEY        delete a key in etcd
    put-off b KEY     overwrite a key, and cut b's power when only its log has that write
    busy 150          programs add so many entries to etcd's log
    compact           etcd drops all earlier revisions
    watch b           b's channel watches etcd's leader for twenty seconds
    damage b          b's etcd has wrong values, until its data is replaced
    alarm             etcd's check finds such damage, and raises its alarm once
    follow b          the operator follows the advice of b's status, while all faults last
    expel a b         the operator removes the stolen a on b, and types what that command prints
    repair            the operator repairs everything. This also happens at the end
    expect ...        see expectations.py

A step may make no sense, or destroy the last copy of etcd's data, and a kill may come too late.
Such a step is left out of a drawn or shortened sequence, and fails a stored one.
"""

import math
import re
import shutil
from contextlib import contextmanager
from ipaddress import IPv4Address

from keel.mesh.etcd.local.leader_watch import LeaderWatch
from keel.mesh.etcd_errors import NAMELESS
from tests.fakes.etcd import UNIT as ETCD_UNIT
from tests.simulation import clones, copies, damage, expectations, packages, space
from tests.simulation.fault import Fault
from tests.simulation.operator import ALERTS
from tests.simulation.site import PLAYED_SECONDS, Kill
from tests.simulation.timeouts import Timeout
from tests.simulation.vault import Missing

EDITS = {
    "port": ("port: 51820", "port: 51821"),
    "quota": ("overlays:", "etcd: {quota_mb: 512}\noverlays:"),
    "copies": ("overlays:", f"{copies.SPEC}\noverlays:"),
    "alerts": ("network:", f"{ALERTS}\nnetwork:"),
    "ipv4": ("  wireguard:", "  ipv4_range: 10.77.0.0/16\n  wireguard:"),
}
MAX_SKIPPED_DAYS = 10
"""A member renews its certificates of 30 days in time if its timer runs this often."""
NOTICE_SECONDS = 120.0
"""The operator needs this long to notice that a member is down."""


class Steps:
    def __init__(self, site, vault, operator, safety):
        self._site = site
        self._vault = vault
        self._operator = operator
        self._safety = safety
        self._kill = None
        self._timeout = None
        self._disturbances = []
        """The lines `kill`, `power-cut`, `timeout` and `hurry` that wait for the next step."""
        self.is_at_rest = False
        """The last step has acted, and has waited for the passes that it has started."""
        self.taken = []
        self.left_out = []
        self.leaving = set()
        """The machines that a command has tried to take out of the mesh."""

    def take(self, step):
        site = self._site
        site.say(step)
        site.new_machine()  # A step may name the machine that joins next.
        self.taken.append(step)
        verb, *words = step.split()
        self.is_at_rest = False
        if verb == "expect":
            expectations.check(site, words)
        elif verb == "hurry":
            self._disturbances.append(step)
        elif verb == "timeout":
            self._timeout = Timeout(" ".join(words))
            self._disturbances.append(step)
        elif verb in ("kill", "power-cut"):
            self._kill = Kill(words[0], " ".join(words[1:]), is_power_cut=verb == "power-cut")
            self._disturbances.append(step)
        else:
            try:
                self._act(verb, words)
            except Missing:
                self._leave_out(*self._disturbances, step)
            self.is_at_rest = "hurry" not in self._disturbances
            self._kill, self._timeout, self._disturbances = None, None, []
            site.timeouts.planned = None

    def _act(self, verb, words):
        self._site.timeouts.planned = self._timeout
        if verb.endswith("#"):
            self._command(verb[0], " ".join(words))
        else:
            getattr(self, f"_{verb.replace('-', '_')}")(*words)
        if self._kill and not self._kill.has_struck:
            self._leave_out(*(one for one in self._disturbances if not one.startswith("timeout")))
            self._disturbances = [one for one in self._disturbances if one.startswith("timeout")]
        if "hurry" not in self._disturbances:
            self._site.run_kicked()
        if self._timeout and not self._timeout.has_struck:
            self._leave_out(f"timeout {self._timeout.which}")
        self._site.writes.write()

    def _leave_out(self, *steps):
        for step in steps:
            self._site.say(f"    (left out: {step})")
            self.left_out.append(step)
            del self.taken[-1 - self.taken[::-1].index(step)]

    def can_lose(self, *machines):
        """Whether another member that stays has etcd's data, or is there if etcd has not begun."""
        site = self._site
        staying = set(site.members()) - site.dead - self.leaving - set(machines)
        if not site.world.etcd.births():
            return any(map(site.may_vote, staying))
        return any(map(site.writes.has_newest_data, staying))

    # --- commands

    def _command(self, machine, line):
        site = self._site
        _require(site.is_on(machine))
        filled = self._vault.fill_in(machine, line)
        named = [name for name in re.findall(r"\{(\w)\}", line) if name in site.nodes]
        if line.startswith("mesh replace"):  # The manual says to switch those machines off.
            _require(named and not any(map(site.is_on, named)) and self.can_lose(*named))
            _require(site.stolen.isdisjoint(named))
            for lost in named:
                site.discard(lost)
        if line.startswith(("mesh replace", "mesh etcd reset")):
            site.clock.sleep(NOTICE_SECONDS)
        leavers = set()
        if line.startswith(("mesh leave", "mesh remove")):
            leavers = set(named or machine)
            _require(self.can_lose(*leavers))
        result = self._vault.type(machine, filled, self._kill)
        if result.status not in (2, 3, 6):  # Neither refused, nor only a block.
            self.leaving |= leavers

    def _join(self, *options):
        self._rejoin(self._site.new_machine(), *options)

    def _rejoin(self, machine, *options):
        _require(self._vault.tokens and self._site.is_on(machine))
        self.leaving.discard(machine)
        self._vault.join(machine, self._vault.tokens.popleft(), self._kill, options)

    def _reconnect(self):
        _require(self._vault.reconnections and self._site.is_on(self._vault.reconnections[0][0]))
        machine, token = self._vault.reconnections.popleft()
        self._vault.join(machine, token, self._kill)

    def _declare(self, machine, *options):
        _require(self._site.is_on(machine))
        self._site.services.declare(machine, with_credentials="etcd" in options)

    def _withdraw(self, machine):
        _require(self._site.is_on(machine))
        self._site.services.withdraw(machine)

    def _crash(self, machine):
        _require(self._site.is_on(machine))
        self._site.services.crash(machine)

    def _again(self):
        _require(self._vault.interrupted and self._site.is_on(self._vault.interrupted[0]))
        machine, line = self._vault.interrupted
        self._vault.interrupted = None
        self._vault.type(machine, line, self._kill)

    def _edit(self, machine, setting):
        _require(self._site.is_on(machine))
        spec = self._site.nodes[machine].paths.spec
        old, new = EDITS[setting]
        text = spec.read_text()
        if new.endswith(old):  # `keel spec copy` may have added the key in another layout.
            _require(f"\n{new.partition(':')[0]}:" not in text)
        _require(new not in text)
        spec.write_text(text.replace(old, new))

    def _quota(self, machine, megabytes):
        _require(self._site.is_on(machine))
        space.set_quota(self._site, machine, megabytes)

    def _call(self, machine, name):
        _require(self._site.is_on(machine) and not self._site.node_of(machine))
        self._site.call(machine, name)

    def _update(self):
        for node in self._site.nodes.values():
            packages.offer_update(node)

    def _put(self, key):
        _require(self._site.writes.write(key.encode()))

    def _delete(self, key):
        _require(self._site.writes.write(key.encode(), deletes=True))

    def _put_off(self, machine, key):
        site = self._site
        _require(machine in site.running_members() and site.served_cluster(machine))
        _require(site.writes.forks.cut_power_before_apply(site, machine, key.encode()))

    def _busy(self, entries):
        _require(self._site.serving_cluster())
        self._site.serving_cluster().index += int(entries)

    def _compact(self):
        self._site.writes.forks.compact()

    def _watch(self, machine):
        _require(machine in self._site.running_members())
        watch = LeaderWatch(self._site.nodes[machine].host)
        for _ in range(20):
            self._site.clock.sleep(1)
            watch.check()

    def _damage(self, machine):
        _require(machine in self._site.world.etcd.processes)
        damage.spoil(self._site.world.etcd, machine)

    def _alarm(self):
        _require(self._site.serving_cluster())
        self._site.serving_cluster().alarms.add(NAMELESS)

    # --- the operator

    def _follow(self, machine):
        _require(machine in self._site.in_mesh())
        self._site.wait(PLAYED_SECONDS)
        self._site.status(machine)  # A member is down once it has been silent between two looks.
        self._site.find_paths(NOTICE_SECONDS / 2)
        with self._sparing_copies("a hint"):
            self._operator.follow_status(machine)

    def _expel(self, thief, machine):
        _require(thief in self._site.stolen and machine in self._site.running_members())
        self._operator.expel(thief, machine)

    def _repair(self):
        self._operator.repair()

    # --- faults

    def _off(self, machine):
        _require(self._site.is_on(machine))
        self._site.power_off(machine)

    def _on(self, machine):
        _require(machine in self._site.nodes and machine not in self._site.dead)
        self._site.boot(machine)

    def _together(self, *machines):
        _require(set(machines) <= self._site.nodes.keys() - self._site.dead)
        etcd = self._site.world.etcd
        for cluster in etcd.clusters:
            cluster.elects_at = math.inf
        for machine in machines:
            self._site.boot(machine)
        for cluster in etcd.clusters:
            cluster.elects_at = -math.inf
        etcd.settle()

    def _die(self, machine):
        _require(machine in self._site.nodes.keys() - self._site.dead and self.can_lose(machine))
        self._site.discard(machine)

    def _steal(self, machine):
        site = self._site
        _require(machine in site.running_members() and self.can_lose(machine))
        _require(all(site.node_of(member).view.recovery_key for member in site.members()))
        site.clones.shut_down(machine)
        self._operator.note_theft(machine)
        site.stolen.add(machine)
        site.dead.add(machine)

    def _move(self, machine):
        site = self._site
        _require(site.is_on(machine))
        site.moves.append(machine)
        site.nodes[machine].move(IPv4Address("198.51.100.0") + len(site.moves))

    def _wipe(self, machine):
        _require(self._site.is_on(machine) and self.can_lose(machine))
        node = self._site.nodes[machine]
        _require(node.paths.etcd_data.exists())
        node.units.stop(ETCD_UNIT)
        shutil.rmtree(node.paths.etcd_data)

    def _grow(self, megabytes):
        _require(space.grow(self._site, int(megabytes)))

    def _fill(self, machine, free_mb):
        _require(machine in self._site.running_members())
        space.fill(self._site, machine, int(free_mb))

    def _cut(self, *groups):
        nodes, self._site.has_been_cut = self._site.nodes, True
        self._site.world.net.partition(*([m for m in group if m in nodes] for group in groups))

    def _heal(self):
        self._site.world.net.heal()
        self._site.timeouts.slow.clear()

    def _image(self, machine):
        _require(machine in self._site.running_members())
        self._site.disks.take_image(machine)

    def _restore(self, machine, part):
        site = self._site
        _require(machine in site.disks.images and machine not in site.dead)
        _require(self.can_lose(machine))
        site.disks.restore(machine, part, site.disks.images[machine])
        if part != "data":
            self._safety.note_restore(machine)

    def _migrate(self, machine):
        site = self._site
        self._restore(machine, "disk")
        site.moves.append(machine)
        site.nodes[machine].move(IPv4Address("198.51.100.0") + len(site.moves))
        clones.plug_card(site.nodes[machine], f"52:54:00:00:00:{len(site.moves):02x}")

    def _clone(self, machine):
        _require(machine in self._site.running_members() and not self._site.clones.running())
        self._site.clones.make(machine)

    def _hang(self, machine, part):
        _require(machine in self._site.running_members())
        self._site.disks.hang(machine, part)

    def _resume(self, machine):
        _require(machine in self._site.disks.hung)
        self._site.disks.resume(machine)

    def _clock(self, machine, error):
        _require(machine in self._site.nodes)
        self._site.clocks.set(machine, error)

    def _slow(self, machine):
        self._site.timeouts.slow.add(machine)

    def _long_copy(self, machine, hours):
        self._site.long_copies.plan(machine, int(hours))

    # --- time

    def _wait(self, seconds):
        for _ in range(0, int(seconds), int(PLAYED_SECONDS)):
            self._site.wait(PLAYED_SECONDS)

    def _hours(self, hours):
        with self._sparing_copies("a pass"):
            for _ in range(int(hours)):
                self._site.wait(3600)
            self._site.wait(60)
            self._site.wait(PLAYED_SECONDS)

    @contextmanager
    def _sparing_copies(self, actor):
        before = self._site.long_copies.interruptions
        yield
        if self._site.long_copies.interruptions > before:
            raise Fault(f"{actor} has ended a copy that progressed")

    def _days(self, days):
        for left in range(int(days), 0, -MAX_SKIPPED_DAYS):
            self._site.clock.leap(min(left, MAX_SKIPPED_DAYS) * 86400)
            self._site.wait(PLAYED_SECONDS)


def _require(condition):
    if not condition:
        raise Missing
