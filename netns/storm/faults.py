"""Draws the faults of a storm, causes them, and ends them.

The seed fixes the kinds, their order, their times and the roles that they strike. The hosts that
have those roles depend on the run.

Invariants:
* A host has one fault of its own at a time. Cuts and the faults of other hosts overlap with it.
* The end of a fault only undoes that fault. It never repairs the database.
"""

from __future__ import annotations

import json
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from netns.machines.appliance import NotRunning
from netns.machines.lab import ExecFailed
from netns.network.topology import Name
from netns.steps import etcdcluster, mesh, postgresql_faults as strike
from netns.steps.postgresql import AS_POSTGRES, DATA, PATRONICTL
from netns.steps.postgresql_backup import PROGRAM
from netns.steps.postgresql_faults import HOSTS, STORE, Database
from netns.storm.bank import Bank
from netns.storm.history import Outage

INTERVAL_SECONDS = (10, 70)
DURATION_SECONDS = (10, 70)
FAILOVER_SECONDS = 40
AMBUSH_SECONDS = 45
"""How long a fault waits for the rewind, copy or backup that it is meant to strike."""
ROTATION_SECONDS = 1800


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    kind: Callable[[Storm, Fault], None]
    begin: float
    """The seconds since the storm's beginning."""
    seconds: float
    role: int
    """0 is the host that has acknowledged the last commit. The other hosts follow it by name."""
    variant: bool


def draw(seed: int, seconds: float) -> list[Fault]:
    """Return a storm's faults. No kind returns before all other kinds have occurred."""
    chance = random.Random(seed)
    faults: list[Fault] = []
    begin = 0.0
    while True:
        for kind in chance.sample(KINDS, len(KINDS)):
            if begin > seconds:
                return faults
            fault = Fault(
                kind=kind,
                begin=begin,
                seconds=chance.uniform(*DURATION_SECONDS),
                role=chance.choice((0, 0, 1, 2)),
                variant=chance.random() < 0.5,
            )
            faults.append(fault)
            begin += chance.uniform(*INTERVAL_SECONDS)


class Storm:
    """The faults that are in effect, and the record of those that have ended."""

    def __init__(self, database: Database, bank: Bank) -> None:
        self.lab, self.report, self.store = database.lab, database.report, database.store
        self.bank = bank
        self.outages: list[Outage] = []
        self.rotating = threading.Lock()
        self._names = {mesh.status(self.lab, name)["self"]["address"]: name for name in HOSTS}
        self._locks = {name: threading.Lock() for name in (*HOSTS, STORE)}
        self._cuts: Counter[tuple[Name, Name]] = Counter()
        self._cutting = threading.Lock()

    def run(self, faults: Sequence[Fault]) -> None:
        """Cause each fault at its time, and wait until all have ended."""
        begun = time.monotonic()
        with ThreadPoolExecutor(len(faults)) as pool:
            running = []
            for fault in faults:
                time.sleep(max(0, begun + fault.begin - time.monotonic()))
                running.append(pool.submit(fault.kind, self, fault))
            for one in running:
                one.result()

    def host(self, role: int) -> Name:
        primary = self._names[self.bank.commits[-1].server]
        return HOSTS[(HOSTS.index(primary) + role) % len(HOSTS)]

    @contextmanager
    def claimed(self, *names: Name) -> Iterator[None]:
        """Wait until these appliances have no other fault of their own."""
        for name in sorted(names):
            self._locks[name].acquire()
        try:
            yield
        finally:
            for name in names:
                self._locks[name].release()

    @contextmanager
    def outage(self, text: str, *parts: Sequence[Name]) -> Iterator[None]:
        """Record that these hosts or links are down."""
        self.report.note(f"{time.strftime('%T')} begins: {text}")
        begun = time.time()
        yield
        self.outages += [Outage(hosts=frozenset(one), span=(begun, time.time())) for one in parts]
        self.report.note(f"{time.strftime('%T')} ends: {text}")

    def switch_off(self, name: Name, seconds: float) -> None:
        with self.outage(f"{name} has no power", [name]):
            # Without the cut, the kernel would still close the host's connections.
            self._change_cuts(links_of(name), 1)
            self.lab.kill(name)
            self._change_cuts(links_of(name), -1)
            time.sleep(seconds)
            self.lab.start(name)
        self.bank.start(name)

    def cut(self, directions: Sequence[tuple[Name, Name]], seconds: float) -> None:
        with self.outage(f"cut {' '.join(map('>'.join, directions))}", *directions):
            self._change_cuts(directions, 1)
            time.sleep(seconds)
            self._change_cuts(directions, -1)

    def _change_cuts(self, directions: Sequence[tuple[Name, Name]], change: int) -> None:
        with self._cutting:
            for pair in directions:
                self._cuts[pair] += change
                quality = replace(self.lab.state().qualities[pair], cut=self._cuts[pair] > 0)
                self.lab.set_direction(*pair, quality)

    def ambush(self, name: Name, work: str, fault: Fault) -> None:
        """Cut the host's power or its links as soon as it does this work."""
        try:
            strike.wait_for(self.lab, name, work, AMBUSH_SECONDS)
        except TimeoutError:
            self.report.note(f"{name} has begun no {work}")
            return
        self.report.note(f"{name} is struck during its {work}")
        if fault.variant:
            self.switch_off(name, fault.seconds)
        else:
            self.cut(links_of(name), fault.seconds)


def links_of(name: Name) -> list[tuple[Name, Name]]:
    others = (one for one in (*HOSTS, STORE) if one != name)
    return [pair for other in others for pair in ((name, other), (other, name))]


def power_cut(storm: Storm, fault: Fault) -> None:
    with storm.claimed(name := storm.host(fault.role)):
        storm.switch_off(name, fault.seconds)


def reboot(storm: Storm, fault: Fault) -> None:
    with storm.claimed(name := storm.host(fault.role)), storm.outage(f"{name} reboots", [name]):
        storm.lab.reboot(name)
        storm.bank.start(name)


def cut_off(storm: Storm, fault: Fault) -> None:
    storm.cut(links_of(storm.host(fault.role)), fault.seconds)


def cut_link(storm: Storm, fault: Fault) -> None:
    one, other = storm.host(fault.role), storm.host(fault.role + 1)
    storm.cut([(one, other), (other, one)], fault.seconds)


def cut_one_way(storm: Storm, fault: Fault) -> None:
    """A host can only send, or only receive."""
    name = storm.host(fault.role)
    storm.cut([pair for pair in links_of(name) if pair[fault.variant] == name], fault.seconds)


def stop_patroni(storm: Storm, fault: Fault) -> None:
    name = storm.host(fault.role)
    with storm.claimed(name), storm.outage(f"Patroni is stopped on {name}", [name]):
        strike.patroni(storm.lab, "stop", name)
        time.sleep(fault.seconds)
        strike.patroni(storm.lab, "start", name)


def freeze_patroni(storm: Storm, fault: Fault) -> None:
    _freeze(storm, fault, "patroni")


def freeze_postgresql(storm: Storm, fault: Fault) -> None:
    _freeze(storm, fault, "postgres")


def _freeze(storm: Storm, fault: Fault, program: str) -> None:
    name = storm.host(fault.role)
    text = f"{program} hangs on {name}"
    with storm.claimed(name), storm.outage(text, [name]), strike.frozen(storm.lab, name, program):
        time.sleep(fault.seconds)


def stop_postgresql(storm: Storm, fault: Fault) -> None:
    name, mode = storm.host(fault.role), "immediate" if fault.variant else "fast"
    stop = ["/usr/lib/postgresql/17/bin/pg_ctl", "stop", "-D", DATA, "--mode", mode]
    with storm.claimed(name), storm.outage(f"PostgreSQL stops on {name} ({mode})", [name]):
        storm.lab.exec(name, [*AS_POSTGRES, *stop], check=False)  # The server may be down.


def dead_repository(storm: Storm, fault: Fault) -> None:
    text = f"the repository {'hangs' if fault.variant else 'refuses'}"
    with storm.claimed(STORE), storm.outage(text, [STORE]):
        (storm.store.hang if fault.variant else storm.store.refuse)()
        time.sleep(2 * fault.seconds)
        storm.store.serve()


def lone_primary(storm: Storm, fault: Fault) -> None:
    """Both standbys stop, and the primary restarts."""
    primary, first, second = map(storm.host, range(3))
    with storm.claimed(*HOSTS), storm.outage(f"{primary} is alone", [first], [second]):
        strike.patroni(storm.lab, "stop", first, second)
        time.sleep(10)
        strike.patroni(storm.lab, "restart", primary)
        time.sleep(fault.seconds)
        strike.patroni(storm.lab, "start", first, second)


def during_rewind(storm: Storm, fault: Fault) -> None:
    with storm.claimed(name := storm.host(0)):
        storm.switch_off(name, FAILOVER_SECONDS)
        storm.ambush(name, "rewind", fault)


def during_copy(storm: Storm, fault: Fault) -> None:
    """An operator copies a standby again, if the database can spare that host."""
    with storm.claimed(name := storm.host(fault.role or 1)):
        spare = ["python3", "/usr/local/lib/keel-postgresql/cluster_health.py", "spare"]
        if storm.lab.exec(name, spare, check=False).returncode == 0:
            storm.lab.exec(name, [*PATRONICTL, "reinit", "--force", "keel", name], check=False)
        storm.ambush(name, "copy", fault)


def during_backup(storm: Storm, fault: Fault) -> None:
    with storm.claimed(name := storm.host(0)):
        storm.lab.exec(name, ["systemd-run", "--collect", PROGRAM, "backup", "--full"])
        storm.ambush(name, "backup", fault)


def new_root(storm: Storm, _: Fault) -> None:
    """An operator replaces etcd's root, and repeats each command until keel accepts it."""

    def wait_for(command: str, phase: str = "") -> None:
        def is_done() -> bool:
            time.sleep(5)
            with suppress(ExecFailed, NotRunning, json.JSONDecodeError):
                found = etcdcluster.rotate(storm.lab, HOSTS[0], *command.split())
                return phase in ("", found["phase"])
            return False

        storm.lab.wait(is_done, ROTATION_SECONDS, f"rotate-ca {command or phase}")
        storm.report.note(f"the new root: {command or phase}")

    if storm.rotating.acquire(blocking=False):  # Otherwise, the last rotation still runs.
        for command, phase in (("start", "switched"), ("drop-old", "idle")):
            wait_for(command)
            wait_for("", phase)
        storm.rotating.release()


KINDS = (
    *(power_cut, reboot, cut_off, cut_link, cut_one_way),
    *(stop_patroni, freeze_patroni, stop_postgresql, freeze_postgresql, lone_primary),
    *(dead_repository, new_root, during_rewind, during_copy, during_backup),
)
