"""Host: all the ports that a flow may use."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from msgspec import Struct

from keel.formats import codec
from keel.places.paths import Paths
from keel.ports.alerts import Alerts
from keel.ports.channel import Channel, WorkerCall
from keel.ports.clock import Clock
from keel.ports.console import Console
from keel.ports.etcd import EtcdAt
from keel.ports.files import Files, Locks
from keel.ports.local_etcd import LocalEtcd
from keel.ports.machine import Installation, Machine, Random
from keel.ports.processes import Processes
from keel.ports.snapshots import OpenMember, OpenSnapshot, SnapshotFiles
from keel.ports.units import Units
from keel.ports.wireguard import WireGuard
from keel.results.outcome import Plan, Planned, Row
from keel.values.types import Nonce

if TYPE_CHECKING:  # Only a few commands need these modules.
    from keel.ports.links import Links
    from keel.ports.page_server import Page, PageServer

T = TypeVar("T")


class Host(Struct, frozen=True, kw_only=True):
    """keel.entrypoints.composition_root builds the real Host, once for each process."""

    paths: Paths
    clock: Clock
    random: Random
    files: Files
    locks: Locks
    proc: Processes
    wireguard: WireGuard
    units: Units
    installation: Installation
    machine: Machine
    links: Callable[[], "Links"]
    console: Console
    channel: Channel
    etcd_at: EtcdAt
    overlay: LocalEtcd  # This machine's etcd: its unit, its files and its data.
    snapshots: SnapshotFiles
    open_snapshot: OpenSnapshot
    open_member: OpenMember  # Runs a temporary etcd on a copy of a member's data.
    alerts: Alerts
    worker: WorkerCall
    ping_worker: Callable[[], None]
    """Raises KeelError unless keel-passes.service responds."""
    serve_page: Callable[[int, "Page"], AbstractContextManager["PageServer"]]
    dry_run: bool = False
    on_begin: Callable[[], None] = lambda: None  # Tells the entry point that changes begin.

    def begin(self, *steps: Plan | Row) -> None:
        """A command calls this after its checks and before its first change. A dry run ends here,
        and shows these steps. Once the command has changed a file after this call, none of its
        errors exits with a status that promises that nothing was changed."""
        if self.dry_run:
            raise Planned(Plan.of(*steps))
        self.on_begin()

    def load(self, cls: type[T], path: Path) -> T | None:
        """Read a state file. Returns None if it is missing; raises StateCorrupt if it is bad."""
        return codec.read_state(cls, path, self.files.read(path))

    def save(self, path: Path, record: object) -> None:
        self.files.write(path, codec.dumps(record))

    def nonce(self) -> Nonce:
        return Nonce(self.random.bytes(16).hex())
