"""Fakes that record keel's use of the machine: programs, units, locks, alerts and the terminal."""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path

from keel.places.unit_names import FAST_TIMER
from keel.ports import Clock, Completed, Console, UnitRuns, UnitState
from keel.ports.alerts import News
from keel.ports.packets import Count, Flow
from keel.ports.units import UnitFailure
from keel.results.errors import AlertFailed, DeadlinePassed, DiskTrouble, ProcFailed
from keel.system.locks import Flocks
from keel.values.types import Endpoint
from tests.fakes.effects import Effects


@dataclass(frozen=True, slots=True)
class Call:
    argv: tuple[str, ...]
    stdin: bytes = b""
    timeout_seconds: float = field(default=0.0, compare=False)
    with_proxy: bool = field(default=False, compare=False)


class FakeProc:
    """Runs no program. `answers` maps a prefix of the arguments to the result: output, a Completed,
    or a function that returns either. The longest prefix wins; the default is an empty success."""

    def __init__(self, effects: Effects | None = None) -> None:
        self.effects = effects if effects is not None else Effects()
        self.calls: list[Call] = []
        self.answers: dict[
            tuple[str, ...], bytes | Completed | Callable[[Call], bytes | Completed]
        ] = {}

    def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        timeout_seconds: float = 30.0,
        check: bool = True,
        with_proxy: bool = False,
    ) -> Completed:
        self.effects.happen(f"run {' '.join(argv)}")
        call = Call(tuple(argv), stdin, timeout_seconds, with_proxy)
        self.calls.append(call)
        answer = self._answer(call)
        if check and answer.returncode != 0:
            raise ProcFailed(call.argv, answer.returncode, answer.stderr.decode())
        return answer

    def uninterrupted(self) -> AbstractContextManager[None]:
        return nullcontext()

    def _answer(self, call: Call) -> Completed:
        for length in range(len(call.argv), 0, -1):
            if call.argv[:length] in self.answers:
                answer = self.answers[call.argv[:length]]
                if callable(answer):
                    answer = answer(call)
                if isinstance(answer, bytes):
                    return Completed(returncode=0, stdout=answer, stderr=b"")
                return answer
        return Completed(returncode=0, stdout=b"", stderr=b"")


@dataclass
class FakeUnit:
    active: bool = False
    failed: bool = False
    enabled: bool = False
    masked: bool = False
    until_boot: bool = False
    """Masked with --runtime."""
    stale: bool = False
    shown_disabled: bool = False
    """It was enabled while it was loaded, and systemd was not reloaded since."""
    starts: int = 0
    restarts: int = 0
    failure: UnitFailure | None = None
    output: tuple[str, ...] = ()
    """What the failed run has logged."""
    starting: bool = False
    """ExecStartPre is running."""
    comes_up: bool = False
    """The program is running, but has not reported that it is ready."""
    is_overdue: bool = False
    """The same, for longer than systemd waits."""
    executes: bool = False
    """The command of a oneshot unit has not ended yet."""
    is_skipped: bool = False
    runs: UnitRuns = field(default_factory=UnitRuns)


def _mask(unit: FakeUnit) -> str:
    return ("masked-runtime" if unit.until_boot else "masked") if unit.masked else ""


def _unless_missing(unit: str) -> str:
    """Of the operator's units, only those that a test enables are installed."""
    return "disabled" if unit.startswith(("keel-", "etcd.")) else ""


class FakeUnits:
    """A fake systemd. The hooks in `on_start` and `on_stop` stand for a unit's program.

    A start hook returns False to fail the unit, or None to leave it inactive (a condition is not
    met, or the program has exited with status 0). The hook runs immediately, even for a
    non-blocking start.
    """

    def __init__(self, effects: Effects) -> None:
        self.effects = effects
        self.units: dict[str, FakeUnit] = {}
        self.on_start: dict[str, Callable[[], bool | None]] = {}
        self.on_stop: dict[str, Callable[[], None]] = {}
        self.is_waited_for = False
        """Whether the current start is blocking."""
        self.reloads = 0
        self.after: Callable[[float, Callable[[], None]], None] = _never
        """Schedules an event; a fake node sets this to its clock's."""
        self.timers: dict[str, object] = {}
        self.background_seconds = 0.0
        self.background_fails = False
        """How the commands of `systemd-run --no-block` end."""

    def unit(self, name: str) -> FakeUnit:
        return self.units.setdefault(name, FakeUnit())

    def enabled(self) -> set[str]:
        return {name for name, unit in self.units.items() if unit.enabled and not unit.masked}

    def state(self, unit: str) -> UnitState:
        found = self.units.get(unit, FakeUnit())
        is_enabled = found.enabled and not found.shown_disabled
        running = "activating" if found.is_overdue or found.executes else "active"
        return UnitState(
            active="failed" if found.failed else running if found.active else "inactive",
            sub="start-pre" if found.starting else "running" if found.active else "dead",
            main_pid=1000 + found.starts if found.active and not found.starting else 0,
            invocation_id=f"{found.starts:032x}" if found.starts else "",
            enabled=_mask(found) or ("enabled" if is_enabled else _unless_missing(unit)),
            stale=found.stale,
            runs=found.runs,
            comes_up=found.comes_up,
            is_overdue=found.is_overdue,
            restarts=found.restarts,
            is_skipped=found.is_skipped,
        )

    def last_failure(self, unit: str) -> UnitFailure | None:
        return self.unit(unit).failure

    def output_of(self, unit: str, invocation_id: str) -> tuple[str, ...]:
        found = self.unit(unit)
        is_last = found.failure and found.failure.invocation_id == invocation_id
        return found.output if is_last else ()

    def states(self, *units: str) -> tuple[UnitState, ...]:
        return tuple(map(self.state, units))

    def woken_by(self) -> str:
        """While the fast timer is active, every pass counts as started by it."""
        return FAST_TIMER if self.unit(FAST_TIMER).active else ""

    def start(self, *units: str, block: bool = True) -> None:
        for unit in units:  # systemd takes one job after another: a kill may come in between
            self.effects.happen(f"start {unit}")
            if not self.unit(unit).active:
                self.is_waited_for = block
                self._start(unit)
                self.is_waited_for = False

    def stop(self, unit: str) -> None:
        self.effects.happen(f"stop {unit}")
        self._stop(unit)

    def restart(self, unit: str, *, block: bool = True) -> None:
        self.effects.happen(f"restart {unit}")
        self._stop(unit)
        self._start(unit)

    def enable(self, *units: str) -> None:
        self.effects.happen(f"enable {' '.join(units)}")
        for found in map(self.unit, units):
            found.shown_disabled |= found.active and not found.enabled
            found.enabled = True
        for each in self.units.values():
            each.stale = True  # systemd reports this for every unit until it is reloaded

    def disable(self, unit: str) -> None:
        self.effects.happen(f"disable {unit}")
        self.unit(unit).enabled = False

    def reload_configuration(self) -> None:
        self.effects.happen("daemon-reload")
        self.reloads += 1
        for unit in self.units.values():
            unit.stale = unit.shown_disabled = False

    def mask(self, call: Call) -> bytes:
        """Implement `systemctl mask` and `unmask` for FakeProc."""
        unit, runtime = self.unit(call.argv[-1]), "--runtime" in call.argv
        if call.argv[1] == "mask":
            unit.masked, unit.until_boot = True, runtime
        elif runtime == unit.until_boot:  # unmask removes only the matching kind of mask
            unit.masked = unit.until_boot = False
        return b""

    def run_in_background(self, call: Call) -> bytes:
        """Implement `systemd-run --no-block --remain-after-exit` for FakeProc."""
        options = dict(one.rpartition("=")[::2] for one in call.argv)
        unit = self.unit(f"{options['--unit']}.service")
        assert True not in (unit.active, unit.failed), "the unit was already loaded"
        limit = float(options["--property=TimeoutStartSec"])
        fails = self.background_fails or self.background_seconds > limit

        def end() -> None:
            if unit.executes:
                unit.active, unit.failed, unit.executes = not fails, fails, False

        unit.active = unit.executes = True
        if self.background_seconds:
            self.after(min(limit, self.background_seconds), end)
        else:
            end()
        return b""

    def schedule(self, unit: str, *, seconds: float) -> None:
        self.effects.happen(f"schedule {unit} in {seconds:.0f} s")
        if unit in self.timers:
            raise ProcFailed(["systemd-run", f"--unit={unit}"], 1, f"{unit} was already loaded")
        token = self.timers[unit] = object()
        self.after(seconds, partial(self._due, unit, token))

    def _due(self, unit: str, token: object) -> None:
        if self.timers.get(unit) is token:
            del self.timers[unit]
            self.start_without_effect(unit)

    def unschedule(self, unit: str) -> None:
        self.effects.happen(f"unschedule {unit}")
        self.timers.pop(unit, None)

    def scheduled(self, unit: str) -> bool:
        return unit in self.timers

    def power_off(self) -> None:
        """Everything stops, as in a crash of the machine."""
        self.timers.clear()
        for name, unit in self.units.items():
            if unit.active:
                unit.active = False
                self.on_stop.get(name, lambda: None)()
            unit.failed = unit.shown_disabled = unit.executes = False

    def start_without_effect(self, unit: str) -> None:
        """Start a unit as systemd does at boot, for Restart=, or as a dependency."""
        if not self.unit(unit).active:
            self._start(unit)

    def _start(self, unit: str) -> None:
        found = self.unit(unit)
        if found.masked:
            raise ProcFailed(["systemctl", "start", unit], 1, f"Unit {unit} is masked.")
        found.starts += 1
        found.active, found.failed = True, False
        found.starting, number = True, found.starts
        try:
            went = self.on_start.get(unit, lambda: True)()
        finally:
            found.starting = False
        if not went and found.starts == number:  # A later start may have replaced this one.
            # A pass may have stopped and masked the unit during its start.
            found.active, found.failed = False, went is False and not found.masked

    def _stop(self, unit: str) -> None:
        found = self.unit(unit)
        was_active = found.active
        found.active = found.failed = found.is_overdue = found.executes = False
        if was_active:
            self.on_stop.get(unit, lambda: None)()


@dataclass
class FakeMachine:
    """A fake LinuxMachine, with facts that a test may change. `links` has the connection times to
    each address; any other address responds immediately."""

    effects: Effects
    name: str = "node"
    hosts: tuple[Endpoint, ...] = ()
    root: bool = True
    is_booted: bool = True
    tcp: str = "off"
    sessions: tuple[IPv4Address | IPv6Address, ...] = ()
    ntp: bool = False
    links: dict[IPv6Address, tuple[float | None, ...]] = field(default_factory=dict)
    sync: float | None = 0.002
    free: int = 10 << 30
    memory: int = 16 << 30
    etcd_memory: int = 20 << 20
    etcd: str | None = "3.5.16"
    etcd_version_hangs: bool = False
    revision: str = "4"
    """The Debian revision of the installed etcd-server."""
    candidate: str = ""
    """The version of etcd-server in apt's indexes."""
    pinned_out: tuple[str, ...] = ()
    """Further versions in the indexes, which a pin keeps from being the candidate."""
    apt_fails: bool = False
    apt_queries: int = 0
    dpkg_locked: bool = False
    firewall: str = "table inet keel {\n}\ntable netdev keel {\n}\n"
    dropped: list[dict[str, object]] = field(default_factory=list)
    """The firewall drops each flow whose fields have all the values of one entry."""
    drop_priority: int = 0  # where in the hook those packets are lost
    legacy_firewall: bool = False
    forwards: set[int] = field(default_factory=lambda: {4, 6})  # IP versions
    closes_connections: bool = True
    counts: dict[Flow, Count] = field(default_factory=dict)
    listening_on_ipv4: dict[int, str] = field(default_factory=dict)
    listening: dict[int, tuple[IPv6Address, str, int]] = field(default_factory=dict)
    file_system_errors: dict[Path, int] = field(default_factory=dict)
    proxies: dict[str, dict[str, str]] = field(default_factory=dict)

    def hostname(self) -> str:
        return self.name

    def underlay_endpoints(self, port: int) -> tuple[Endpoint, ...]:
        return tuple(Endpoint(host=each.host, port=port) for each in self.hosts)

    def is_root(self) -> bool:
        return self.root

    def runs_systemd(self) -> bool:
        return self.is_booted

    def ssh_sessions(self) -> tuple[IPv4Address | IPv6Address, ...]:
        return self.sessions

    def firewall_rules(self) -> str:
        return self.firewall

    def firewall_tables(self) -> tuple[str, ...] | None:
        return tuple(re.findall(r"(?m)^table (\S+ \S+)", self.firewall))

    def has_legacy_firewall(self) -> bool:
        return self.legacy_firewall

    def forwarding_off(self, interfaces: Sequence[str], version: int) -> tuple[str, ...]:
        names = () if version in self.forwards else interfaces if version == 4 else ("all",)
        return tuple(f"net.ipv{version}.conf.{name}.forwarding" for name in names)

    def can_close_connections(self) -> bool:
        return self.closes_connections

    def count_packets(
        self, flows: Sequence[Flow], during: Callable[[], None], priorities: Collection[int]
    ) -> dict[Flow, Count]:
        self.counts = dict.fromkeys(flows, Count())
        during()
        counts, self.counts = self.counts, {}
        lost_at = self.drop_priority if self.drop_priority in priorities else None
        return {
            flow: Count(seen=n.seen, lost_at=lost_at) if n.is_dropped else n
            for flow, n in counts.items()
        }

    def passes(self, flow: Flow) -> bool:
        """Count one packet, and return whether the firewall lets it pass."""
        passes = not any(
            all(getattr(flow, name) == value for name, value in rule.items())
            for rule in self.dropped
        )
        if (count := self.counts.get(flow)) is not None:
            self.counts[flow] = Count(seen=count.seen + 1, passed=count.passed + passes)
        return passes

    def listeners(self, port: int) -> tuple[tuple[IPv6Address, str, int], ...]:
        return (self.listening[port],) if port in self.listening else ()

    def ipv4_loopback_listener(self, port: int) -> str | None:
        return self.listening_on_ipv4.get(port)

    def proxy_variables(self) -> dict[str, dict[str, str]]:
        return self.proxies

    def clock_synchronized(self) -> bool:
        return self.ntp

    def earliest_time(self) -> datetime:
        return datetime(2020, 1, 1, tzinfo=UTC)

    def bound_tcp(self) -> str:
        self.effects.happen("bound tcp")
        self.tcp = "tcp_rto_max_ms=2000"
        return self.tcp

    def tcp_bound_now(self) -> str:
        return self.tcp

    def unbound_tcp(self) -> None:
        self.effects.happen("unbound tcp")
        self.tcp = "off"

    def connect_times(
        self,
        addresses: Sequence[IPv6Address],
        port: int,
        *,
        tries: int,
        timeout_seconds: float,
    ) -> dict[IPv6Address, tuple[float | None, ...]]:
        return {one: self.links.get(one, (0.0,) * tries) for one in addresses}

    def sync_seconds(self, directory: Path) -> float | None:
        assert directory.is_dir()
        return self.sync

    def memory_bytes(self) -> int:
        return self.memory

    def free_bytes(self, directory: Path) -> int:
        assert directory.is_dir()
        return self.free

    def process_memory_bytes(self, pid: int) -> int:
        return self.etcd_memory

    def check_file_system(self, directory: Path) -> None:
        if number := self.file_system_errors.get(directory):
            raise DiskTrouble(directory, number, directory=directory)

    def etcd_version(self) -> str | None:
        if self.etcd_version_hangs:
            raise DeadlinePassed("keel", "etcd to exit")
        return self.etcd

    def installed_version(self, package: str) -> str:
        return f"{self.etcd}-{self.revision}" if self.etcd else ""

    def candidate_version(self, package: str) -> str:
        self.apt_queries += 1
        if self.apt_fails:
            raise ProcFailed(["apt-cache", "policy", package], 100, "E: Malformed entry")
        return self.candidate

    def offered_versions(self, package: str) -> tuple[str, ...]:
        return tuple(filter(None, (self.candidate, *self.pinned_out)))

    def is_newer(self, version: str, *, than: str) -> bool:
        new, old = ([int(n) for n in re.findall(r"\d+", text)] for text in (version, than))
        return new > old

    def apt_stamp(self) -> str:
        return f"{self.etcd} {self.revision} {self.candidate} {self.pinned_out}"

    def dpkg_is_locked(self) -> bool:
        return self.dpkg_locked


@dataclass
class RecordingConsole:
    """Records what StderrConsole would print; output is no crash point."""

    said: list[str] = field(default_factory=list)
    waited: list[str] = field(default_factory=list)

    def say(self, text: str) -> None:
        self.said.append(text)

    def waiting(self, text: str) -> None:
        assert len(text) <= 80, f"progress must fit in 80 columns: {text}"
        self.waited.append(text)

    def end(self) -> None:
        """There is no progress line to end."""

    @contextmanager
    def asking(self) -> Iterator[None]:
        yield


class CountedLocks:
    """Real file locks. Taking a lock counts as an effect."""

    def __init__(self, effects: Effects, clock: Clock, console: Console) -> None:
        self.effects = effects
        self.held: list[Path] = []
        self._locks = Flocks(clock, console)

    @contextmanager
    def hold(self, path: Path, *, what: str, wait_seconds: float = 0.0) -> Iterator[None]:
        with self._locks.hold(path, what=what, wait_seconds=wait_seconds):
            self.held.append(path)
            try:
                self.effects.happen(f"lock {path.name}")
                yield
            finally:
                self.held.remove(path)


class FakeAlerts:
    """Messengers that record each delivery; channels in `deaf` fail."""

    def __init__(self, effects: Effects) -> None:
        self.effects = effects
        self.taken: list[tuple[str, str]] = []
        self.deaf: set[str] = set()

    def at_once(
        self, sends: Mapping[str, Callable[[], None]], *, timeout_seconds: float
    ) -> Iterator[tuple[str, AlertFailed | None]]:
        for name, send in sends.items():
            try:
                send()
            except AlertFailed as error:
                yield name, error
            else:
                yield name, None

    def webhook(self, url: str, document: bytes, *, timeout_seconds: float) -> None:
        self._take(url, document.decode())

    def mail(self, to: str, subject: str, text: str, *, timeout_seconds: float) -> None:
        self._take(to, f"{subject}\n{text}")

    def command(self, argv: Sequence[str], document: bytes, *, timeout_seconds: float) -> None:
        self._take(argv[0], document.decode())

    def apprise(
        self, url: str, title: str, body: str, news: News, *, timeout_seconds: float
    ) -> None:
        self._take(url, f"{news}\n{title}\n{body}")

    def heartbeat(self, url: str, *, timeout_seconds: float) -> None:
        self._take(url, "")

    def _take(self, whom: str, what: str) -> None:
        self.effects.happen(f"alert {whom}")
        if whom in self.deaf:
            raise AlertFailed("no answer")
        self.taken.append((whom, what))


class FakeInstallation:
    """A fake LocalInstallation. `laid` is None if the units are not installed, and otherwise says
    whether they include etcd's."""

    def __init__(self, effects: Effects) -> None:
        self.effects = effects
        self.laid: bool | None = None
        self.has_empty_etcd = False
        self.is_outdated = False

    def complete(self, *, etcd: bool) -> None:
        self.effects.happen("lay units")
        self.laid, self.is_outdated = etcd, False

    def is_current(self, *, etcd: bool) -> bool:
        return not self.is_outdated

    def would_stop_etcd(self) -> bool:
        return self.has_empty_etcd

    def clear(self) -> None:
        self.effects.happen("take units away")
        self.laid = None


def _never(seconds: float, event: Callable[[], None]) -> None:
    """The `after` of units that no world clock drives."""
