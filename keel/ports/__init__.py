"""Host: every effect that a flow may have on the machine, the network and etcd.

Flows know the adapters (keel.system, keel.mesh.etcdclient) only as types; tests pass fakes. Every
effect is idempotent and has a deadline.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv6Address
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias, TypeVar

from msgspec import Struct

from keel import codec
from keel.outcome import Plan, Planned, Row
from keel.paths import Paths
from keel.ports.etcd import EtcdAt, OpenMember, OpenSnapshot
from keel.types import Endpoint, Nonce, Secret, WgKey

if TYPE_CHECKING:
    from keel.system.channel_client import HttpChannel
    from keel.system.clock import SystemClock
    from keel.system.console import StderrConsole
    from keel.system.etcd import EtcdUnit
    from keel.system.files import DurableFiles
    from keel.system.installation import LocalInstallation
    from keel.system.locks import Flocks
    from keel.system.machine import LinuxMachine
    from keel.system.notifiers import Notifiers
    from keel.system.processes import Programs
    from keel.system.random_bytes import SystemRandom
    from keel.system.snapshots import SnapshotDisk
    from keel.system.systemd import Systemd
    from keel.system.wireguard import WireGuardTools

T = TypeVar("T")
Clock: TypeAlias = "SystemClock"
Console: TypeAlias = "StderrConsole"
Files: TypeAlias = "DurableFiles"
Processes: TypeAlias = "Programs"
Units: TypeAlias = "Systemd"


class Deadline(Struct, frozen=True):
    """A moment on the monotonic clock; handed down, so that sub-steps share one budget."""

    at: float

    @classmethod
    def after(cls, clock: Clock, seconds: float) -> Deadline:
        return cls(clock.monotonic() + seconds)

    def remaining(self, clock: Clock) -> float:
        return max(0.0, self.at - clock.monotonic())

    def timeout(self, clock: Clock) -> float:
        """The time left, for a socket, to which zero would mean non-blocking."""
        if not (left := self.remaining(clock)):
            raise TimeoutError
        return left

    def passed(self, clock: Clock) -> bool:
        return self.remaining(clock) <= 0.0


def attempts(clock: Clock, seconds: float, *, pause: float) -> Iterator[None]:
    """For a polling loop: yields at once, and after each pause until the time is over."""
    deadline = Deadline.after(clock, seconds)
    yield
    while not deadline.passed(clock):
        clock.sleep(pause)
        yield


class Completed(Struct, frozen=True, kw_only=True):
    returncode: int
    stdout: bytes
    stderr: bytes


class WgBackend(StrEnum):
    KERNEL = "kernel"
    USERSPACE = "wireguard-go"


class WgPeer(Struct, frozen=True, kw_only=True):
    key: WgKey
    allowed: IPv6Address
    endpoint: Endpoint | None = None
    keepalive_seconds: int = 10
    preshared: Secret | None = None


class WgPeerState(Struct, frozen=True, kw_only=True):
    """A peer as `wg show NAME dump` reports it."""

    key: WgKey
    endpoint: Endpoint | None
    allowed: tuple[str, ...]
    latest_handshake: datetime | None
    received_bytes: int
    keepalive_seconds: int
    has_preshared: bool


class WgDevice(Struct, frozen=True, kw_only=True):
    """An interface with its peers; keys are public ones."""

    name: str
    key: WgKey | None
    port: int
    backend: WgBackend
    mtu: int
    addresses: tuple[IPv6Address, ...]
    peers: tuple[WgPeerState, ...]


class UnitRuns(Struct, frozen=True, kw_only=True):
    """A unit's ExecStart, ExecStartPre, User and Environment as `systemctl show` prints them, one
    command a line. All empty if the unit is not loaded."""

    start: str = ""
    before: str = ""
    user: str = ""
    environment: str = ""  # without the content of EnvironmentFile=


class UnitState(Struct, frozen=True, kw_only=True):
    active: str
    sub: str
    main_pid: int
    invocation_id: str
    enabled: str
    stale: bool = False  # the unit needs a daemon-reload
    runs: UnitRuns = UnitRuns()
    comes_up: bool = False  # a start is queued or under way, and is not a retry after a failure


Meanwhile = Callable[[], object]
WorkerCall = Callable[[str], bytes]
"""Sends a request to the worker and returns its answer (keel.mesh.channel.worker_api)."""


class Host(Struct, frozen=True, kw_only=True):
    """Everything a flow may touch; built once, by the composition root (or by a test)."""

    paths: Paths
    clock: Clock
    random: SystemRandom
    files: Files
    locks: Flocks
    proc: Processes
    wireguard: WireGuardTools
    units: Units
    installation: LocalInstallation
    machine: LinuxMachine
    console: Console
    channel: HttpChannel
    etcd_at: EtcdAt
    overlay: EtcdUnit
    snapshots: SnapshotDisk
    open_snapshot: OpenSnapshot
    open_member: OpenMember
    alerts: Notifiers
    worker: WorkerCall
    dry_run: bool = False

    def begin(self, *steps: Plan | Row) -> None:
        """Called after a command's checks and before its first change. A dry run ends here."""
        if self.dry_run:
            raise Planned(Plan.of(*steps))

    def load(self, cls: type[T], path: Path) -> T | None:
        """A state file's record; None without the file, StateCorrupt if it does not parse."""
        return codec.read_state(cls, path, self.files.read(path))

    def save(self, path: Path, record: object) -> None:
        self.files.write(path, codec.dumps(record))

    def nonce(self) -> Nonce:
        return Nonce(self.random.bytes(16).hex())


CHANNEL_PORT = 4780
