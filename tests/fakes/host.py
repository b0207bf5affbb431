"""A fake node: a keel.ports.Host in a scratch directory, which can crash and reboot."""

import itertools
import re
import shutil
from collections.abc import Callable
from functools import partial
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Literal, NoReturn

from keel.mesh.channel.refusals import plain
from keel.mesh.handlers import worker
from keel.mesh.wireguard import peer_fence
from keel.places.paths import Paths
from keel.places.unit_names import PASSES_UNIT
from keel.ports import Channel, Host
from keel.ports.etcd import EtcdApi, EtcdAt
from keel.ports.snapshots import OpenMember, OpenSnapshot
from keel.results.errors import DeadlinePassed, EtcdError, KeelError
from keel.system.etcd import EtcdUnit
from keel.system.files import DurableFiles
from keel.system.snapshots import SnapshotDisk
from keel.values.types import Endpoint
from tests.fakes import age
from tests.fakes.clock import NodeClock, SeededChance, VirtualClock
from tests.fakes.disk import RecordingDisk
from tests.fakes.effects import Crash, Effects
from tests.fakes.links import FakeLinks
from tests.fakes.machine import (
    Call,
    CountedLocks,
    FakeAlerts,
    FakeInstallation,
    FakeMachine,
    FakeProc,
    FakeUnits,
    RecordingConsole,
)
from tests.fakes.page_server import FakePageServer
from tests.fakes.wireguard import FakeWireGuard

Handler = Callable[[str, IPv6Address, bytes], tuple[int, bytes]]

Nat = Literal["open", "masquerade", "random", "firewall"]
"""An open router forwards its port to the node. The others accept packets only from where the
node has sent to. A random router also uses another port for each destination. A firewall translates
nothing, because the node has a global IPv6 address."""

NAT_PORT = 40000
VOLATILE = "run"
PACKAGED = ("etc/keel", "root", "run/keel", "var/lib/keel")
"""Directories that the packages bring, or tmpfiles.d makes at every boot."""


class FakeNode:
    """One simulated machine; flows get its `host`."""

    def __init__(
        self,
        name: str,
        root: Path,
        *,
        clock: VirtualClock,
        seed: str,
        outside: IPv4Address | IPv6Address,
        inside: IPv4Address | IPv6Address,
    ) -> None:
        root.mkdir(parents=True)
        for shipped in PACKAGED:
            (root / shipped).mkdir(parents=True)
        Paths(root).packaged.parent.mkdir(parents=True)
        Paths(root).packaged.touch()
        self.name = name
        self.root = root
        self.paths = Paths(root)
        self.outside = outside
        """The address that other nodes see. Behind a NAT it differs from `inside`."""
        self.inside = inside
        self.nat: Nat = "open"
        self.nat_ports: dict[Endpoint, int] = {}
        """The router's port for each destination that the node has sent to."""
        self.alive = True
        self.handler: Handler = _deaf
        """The channel's handler of (path, source, body)."""
        self.effects = Effects()
        self.clock = NodeClock(clock)
        self.random = SeededChance(seed)
        self.disk = RecordingDisk(root, self.effects)
        self.files = DurableFiles(self.disk)
        self.proc = FakeProc(self.effects)
        self.wireguard = FakeWireGuard(self.effects)
        self.units = FakeUnits(self.effects)
        self.units.after = clock.after
        self.installation = FakeInstallation(self.effects)
        self.machine = FakeMachine(self.effects, name, (Endpoint(host=inside, port=1),))
        self.links = FakeLinks(self.wireguard.devices)
        self.console = RecordingConsole()
        self.locks = CountedLocks(self.effects, self.clock, self.console)
        self.etcd_at: EtcdAt = _no_etcd
        for verb in ("mask", "unmask"):
            self.proc.answers["systemctl", verb] = self.units.mask
        self.proc.answers["systemd-run", "--no-block"] = self.units.run_in_background
        self.proc.answers[age.LOOK] = age.look
        self.proc.answers["age",] = age.age
        self.proc.answers["age-keygen",] = partial(age.keygen, self.random)
        self.proc.answers["nft",] = self._load_rules
        self.fence: frozenset[IPv6Address] | None = None
        """The only addresses with which etcd's peer port exchanges packets, if it is limited."""
        self.proc.answers["ip", "-6", "-batch"] = self._load_routing_rules
        self.prohibited: frozenset[IPv6Address] = frozenset()
        self.overlay = NodeOverlay(self)
        self.open_snapshot: OpenSnapshot = _no_snapshot
        self.open_member: OpenMember = _no_snapshot
        self.alerts = FakeAlerts(self.effects)
        self.page_server = FakePageServer()
        self.overlay_etcd_installed = False
        self._channel: Channel | None = None
        self.overheard: list[str] = []
        """The requests that its channel sent to the worker."""

    @property
    def host(self) -> Host:
        assert self._channel is not None
        return Host(
            paths=self.paths,
            clock=self.clock,
            random=self.random,
            files=self.files,
            locks=self.locks,
            proc=self.proc,
            wireguard=self.wireguard,
            units=self.units,
            installation=self.installation,
            machine=self.machine,
            links=lambda: self.links,
            console=self.console,
            channel=self._channel,
            etcd_at=self.etcd_at,
            overlay=self.overlay,
            snapshots=SnapshotDisk(),
            open_snapshot=self.open_snapshot,
            open_member=self.open_member,
            alerts=self.alerts,
            worker=lambda word: worker.answer(self.host, word),
            ping_worker=self._ping_worker,
            serve_page=self.page_server.serve,
        )

    def _load_rules(self, call: Call) -> bytes:
        text = call.stdin.decode()
        if text.startswith(peer_fence.DELETE_TABLE):
            listed = re.search(r"ip6 saddr \{ (.*) \} accept", text)
            self.fence = frozenset(map(IPv6Address, listed[1].split(", "))) if listed else None
        return b""

    def _load_routing_rules(self, call: Call) -> bytes:
        self.prohibited = frozenset(map(IPv6Address, re.findall(r" to (\S+)", call.stdin.decode())))
        return b""

    def _ping_worker(self) -> None:
        if self.units.unit(PASSES_UNIT).failed:
            raise DeadlinePassed("the request ping", PASSES_UNIT)

    def connect(self, channel: Channel) -> None:
        self._channel = channel

    def serve(self, path: str, source: IPv6Address, body: bytes) -> bytes:
        """Return the body that the channel's server would send: a response, or an unsigned
        error."""
        try:
            return self.handler(path, source, body)[1]
        except KeelError as error:
            return plain(error.code, error.summary())

    # the underlay network

    def endpoint(self, port: int) -> Endpoint:
        """Return the source of this node's packets, as other nodes see it."""
        nat = self.inside != self.outside
        return Endpoint(host=self.outside, port=NAT_PORT if nat else port)

    def source_towards(self, destination: Endpoint, port: int) -> Endpoint:
        """Send a packet from `port`, and return its source as the destination sees it."""
        if self.nat == "open":
            return self.endpoint(port)
        unused = NAT_PORT + (len(self.nat_ports) + 1 if self.nat == "random" else 0)
        if self.nat == "firewall":
            unused = port
        return Endpoint(host=self.outside, port=self.nat_ports.setdefault(destination, unused))

    def accepts(self, destination: Endpoint, source: Endpoint, port: int) -> bool:
        """Whether a packet from `source` to `destination` reaches the socket on `port`."""
        if self.nat == "open":
            return destination == self.endpoint(port)
        return destination.host == self.outside and self.nat_ports.get(source) == destination.port

    @property
    def is_relay(self) -> bool:
        """Whether nftables has accepted the relay's rule in the last load of keel's tables."""
        loads = (call for call in reversed(self.proc.calls) if b"table inet keel" in call.stdin)
        return any(b"fwd to" in call.stdin for call in itertools.islice(loads, 1))

    def move(self, outside: IPv4Address | IPv6Address) -> None:
        """Change the node's underlay address."""
        nat = self.inside != self.outside
        self.nat_ports.clear()
        self.outside = outside
        self.inside = self.inside if nat else outside
        others = self.machine.hosts[1:] if self.nat == "firewall" else ()
        self.machine.hosts = (Endpoint(host=self.inside, port=1), *others)

    # crashes and boots

    def power_off(self) -> None:
        """Stop all units, and drop the interfaces and /run. The disk does not change."""
        self.alive = False
        self.units.power_off()
        self.wireguard.devices.clear()
        self.fence, self.prohibited = None, frozenset()
        shutil.rmtree(self.root / VOLATILE, ignore_errors=True)

    def power_on(self) -> None:
        """Boot from the same disk. Effects are counted from 0, and no crash is planned."""
        if self.alive:
            self.power_off()
        self.alive = True
        self.clock.booted = self.clock.world.monotonic()
        (self.root / VOLATILE / "keel").mkdir(parents=True)
        self.new_life()

    def new_life(self) -> None:
        """A new process on a machine that stayed up (kill -9 of keel alone)."""
        self.effects.done.clear()
        self.effects.crash_at = self.effects.crash_on = self.effects.crashed_before = None

    def dies(self, run: Callable[[], object]) -> bool:
        """Call `run`, and return whether the planned crash happened.

        Only the process is dead after a crash. Continue with `new_life`, or with `power_on`.
        """
        try:
            run()
        except Crash:
            return True
        return False


class NodeOverlay(EtcdUnit):
    """The real EtcdUnit over a node's fakes, with the address looked up on the fake interfaces."""

    def __init__(self, node: FakeNode) -> None:
        super().__init__(node.paths, files=node.files, units=node.units, proc=node.proc)
        self._node = node

    def installed(self) -> bool:
        return self._node.overlay_etcd_installed

    def address_usable(self, address: IPv6Address) -> bool:
        devices = self._node.wireguard.devices.values()
        return any(device.address == address for device in devices)


def _deaf(path: str, source: IPv6Address, body: bytes) -> tuple[int, bytes]:
    raise AssertionError(f"no handler for {path} from {source} ({len(body)} bytes)")


def _no_etcd(address: IPv6Address) -> EtcdApi:
    raise EtcdError(14, f"no etcd at {address}")


def _no_snapshot(file: Path, *_: object) -> NoReturn:
    raise AssertionError(f"no etcd reads {file}")
