"""Draws the faults of a storm, causes them, and ends them.

The seed fixes the kinds, their order, their times and the roles that they strike. The hosts that
have those roles depend on the run.

Invariants:
* A host has one fault of its own at a time. Cuts and the faults of other hosts overlap with it.
* Only slow links overlap with a step back in time. A host that is cut off would be passed over, and
  the primary would lack the commits that this host keeps.
* The end of a fault only undoes that fault. It never repairs the database.
"""

from __future__ import annotations

import json
import random
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from netns.machines.appliance import NotRunning
from netns.machines.lab import ExecFailed
from netns.machines.process import PATIENCE_SECONDS, copy
from netns.network.topology import Name
from netns.steps import etcdcluster, mesh, postgresql_faults as strike
from netns.steps.postgresql import AS_POSTGRES, DATA, PATRONICTL, roles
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
WHOLE_SECONDS = 60
"""How long a fault waits for the two streaming standbys that it is meant to begin with."""
BULK_MB = 40
BULK_SECONDS = 90
PATRONI_KEYS = [f"/service/keel/{key}" for key in ("config", "history", "sync", "failsafe")]
STARVED_SHARE = 0.1
"""The share of each second in which a starved host runs."""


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
        self.full_primaries: list[Outage] = []
        """Those outages in which a primary with two healthy standbys had a full disk."""
        self.rotating = threading.Lock()
        self._names = {mesh.status(self.lab, name)["self"]["address"]: name for name in HOSTS}
        self._locks = {name: threading.Lock() for name in (*HOSTS, STORE)}
        self._cuts: Counter[tuple[Name, Name]] = Counter()
        self._throttles: Counter[tuple[Name, Name]] = Counter()
        self._shaping = threading.Lock()
        self._may_cut = threading.Lock()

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
    def undisturbed(self) -> Iterator[None]:
        """Wait until no host has a fault or is cut off, and keep it so until all hosts work."""
        with self.claimed(*HOSTS), self._may_cut:
            self.lab.wait(lambda: not any(self._cuts.values()), ROTATION_SECONDS, "the cuts to end")
            yield
            self.becomes_whole()

    @contextmanager
    def outage(self, text: str, *parts: Sequence[Name]) -> Iterator[list[Outage]]:
        """Record that these hosts or links are down. The list has those records afterwards."""
        self.report.note(f"{time.strftime('%T')} begins: {text}")
        begun = time.time()
        recorded: list[Outage] = []
        yield recorded
        recorded += [Outage(hosts=frozenset(one), span=(begun, time.time())) for one in parts]
        self.outages += recorded
        self.report.note(f"{time.strftime('%T')} ends: {text}")

    def switch_off(self, name: Name, seconds: float) -> None:
        with self.without_power(name):
            time.sleep(seconds)

    @contextmanager
    def without_power(self, name: Name) -> Iterator[None]:
        with self.outage(f"{name} has no power", [name]):
            # Without the cut, the kernel would still close the host's connections.
            self._change(self._cuts, links_of(name), 1)
            self.lab.kill(name)
            self._change(self._cuts, links_of(name), -1)
            yield
            self.lab.start(name)
        self.bank.start(name)

    def cut(self, directions: Sequence[tuple[Name, Name]], seconds: float) -> None:
        with self._may_cut:
            self._change(self._cuts, directions, 1)
        with self.outage(f"cut {' '.join(map('>'.join, directions))}", *directions):
            time.sleep(seconds)
            self._change(self._cuts, directions, -1)

    @contextmanager
    def throttled(self, name: Name, *, sending: bool = False) -> Iterator[None]:
        """Limit what a host receives, or what it sends."""
        directions = [pair for pair in links_of(name) if (pair[0] == name) == sending]
        with self.outage(f"{name} {'sends' if sending else 'receives'} slowly", [name]):
            self._change(self._throttles, directions, 1)
            yield
            self._change(self._throttles, directions, -1)

    def _change(
        self, faults: Counter[tuple[Name, Name]], directions: Sequence[tuple[Name, Name]], by: int
    ) -> None:
        with self._shaping:
            for pair in directions:
                faults[pair] += by
                rate = strike.SLOW_RATE if self._throttles[pair] else 0
                old = self.lab.state().qualities[pair]
                self.lab.set_direction(*pair, replace(old, cut=self._cuts[pair] > 0, rate=rate))

    def becomes_whole(self) -> bool:
        """Wait for a primary with two streaming standbys, which other faults may prevent."""

        def is_whole() -> bool:
            found = roles(self.lab, primary := self.host(0))
            return len(found) == len(HOSTS) and found[primary] == "leader"

        try:
            self.lab.wait(is_whole, WHOLE_SECONDS, "two standbys")
        except TimeoutError:
            return False
        return True

    def write_bulk(self, name: Name) -> None:
        has_succeeded = strike.write_bulk(self.lab, name, BULK_MB, BULK_SECONDS)
        self.report.note(f"a bulk write from {name} has {'ended' if has_succeeded else 'failed'}")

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


def throttle(storm: Storm, fault: Fault) -> None:
    with storm.throttled(storm.host(fault.role), sending=fault.variant):
        time.sleep(fault.seconds)


def bulk_write(storm: Storm, fault: Fault) -> None:
    with storm.claimed(name := storm.host(fault.role)):
        storm.write_bulk(name)


def starve(storm: Storm, fault: Fault) -> None:
    """Suspending the host takes no processor from the others, and needs no CPU controller."""
    name = storm.host(fault.role)
    machine = storm.lab.machine(name)
    with storm.claimed(name), storm.outage(f"{name} is starved", [name]):
        for _ in range(round(fault.seconds)):
            machine.freeze(frozen=True)
            time.sleep(1 - STARVED_SHARE)
            machine.freeze(frozen=False)
            time.sleep(STARVED_SHARE)


def full_disk(storm: Storm, fault: Fault) -> None:
    name = storm.host(fault.role)
    with storm.claimed(name), storm.outage(f"the disk of {name} is full", [name]):
        strike.fill_disk(storm.lab, name)
        storm.write_bulk(name)
        time.sleep(fault.seconds)
        strike.free_disk(storm.lab, name)


def full_primary(storm: Storm, fault: Fault) -> None:
    """The disk stays full until another host commits, or until that is overdue."""
    lab = storm.lab
    with storm.claimed(*HOSTS):
        is_whole = storm.becomes_whole()
        name = storm.host(0)
        with storm.outage(f"the disk of the primary {name} is full", [name]) as recorded:
            strike.fill_disk(lab, name)
            storm.write_bulk(name)
            overdue = time.monotonic() + 1.25 * strike.HANDOVER_SECONDS
            while storm.host(0) == name and time.monotonic() < overdue:
                strike.fill_disk(lab, name)  # A checkpoint may have made room.
                time.sleep(3)
            time.sleep(fault.seconds / 4)
            strike.free_disk(lab, name)
        if is_whole:
            storm.full_primaries += recorded


def slow_standby(storm: Storm, fault: Fault) -> None:
    """One standby lags, the other stops, and the primary loses power. The primary returns last."""
    lab = storm.lab
    with storm.claimed(*HOSTS):
        storm.becomes_whole()
        primary, fast, slow = map(storm.host, (0, 1, 2) if fault.variant else (0, 2, 1))
        with storm.throttled(slow), ExitStack() as primary_returns:
            storm.write_bulk(primary)
            time.sleep(3)  # Only the fast standby confirms the transfers of this time.
            with storm.outage(f"Patroni is stopped on {fast}", [fast]):
                strike.patroni(lab, "stop", fast)
                time.sleep(strike.REBOOT_SECONDS)
                primary_returns.enter_context(storm.without_power(primary))
                time.sleep(FAILOVER_SECONDS)
                strike.patroni(lab, "start", fast)
            time.sleep(fault.seconds)


def restored_disk(storm: Storm, fault: Fault) -> None:
    """The primary's data goes back to a snapshot. The standbys run, or start after the primary."""
    lab = storm.lab
    with storm.undisturbed(), TemporaryDirectory() as directory:
        if not storm.becomes_whole():
            return
        primary, *standbys = map(storm.host, range(3))
        machine, snapshot = lab.machine(primary), Path(directory) / "data"
        data = machine.disk / "root" / DATA.lstrip("/")
        machine.freeze(frozen=True)
        copy(data, snapshot)
        machine.freeze(frozen=False)
        time.sleep(fault.seconds / 4)
        stopped = standbys if fault.variant else []
        with storm.outage(f"the data of {primary} goes back", *([name] for name in stopped)):
            strike.patroni(lab, "stop", *stopped)
            with storm.without_power(primary):
                shutil.rmtree(data)
                copy(snapshot, data)
            time.sleep(fault.seconds / 2)
            strike.patroni(lab, "start", *stopped)


def old_keys(storm: Storm, fault: Fault) -> None:
    """Patroni's keys go back, as in a reset on a primary that has missed a failover."""
    lab = storm.lab
    with storm.undisturbed():
        if not storm.becomes_whole():
            return
        former, *others = map(storm.host, range(3))
        keys = {key: etcdcluster.get(lab, former, key) for key in PATRONI_KEYS}
        with storm.outage(f"the keys go back to the primary {former}", [former]):
            strike.patroni(lab, "stop", former)
            lab.wait(lambda: storm.host(0) != former, PATIENCE_SECONDS, "a failover")
            with storm.outage("the other hosts are stopped", *([name] for name in others)):
                strike.patroni(lab, "stop", *sorted(others, key=lambda x: x == storm.host(0)))
                for key, value in keys.items():
                    etcdcluster.query(
                        lab, former, *(("put", key, value) if value else ("del", key))
                    )
                strike.patroni(lab, "start", former)
                time.sleep(fault.seconds / 2)
                strike.patroni(lab, "start", *others)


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
    *(power_cut, reboot, old_keys, cut_link, cut_one_way, cut_off),
    *(stop_patroni, freeze_patroni, stop_postgresql, freeze_postgresql, lone_primary),
    *(dead_repository, new_root, during_rewind, during_copy, during_backup),
    *(throttle, bulk_write, restored_disk, starve, full_disk, full_primary, slow_standby),
)
