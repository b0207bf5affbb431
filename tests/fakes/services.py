"""Runs the real registrar on fake nodes, with fake programs, companions and sockets."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from ipaddress import IPv4Address, IPv6Address

from keel.mesh.services.registrar import Registrar
from keel.mesh.services.registry import RENEW_SECONDS
from keel.places.unit_names import REGISTRAR_UNIT, companion_of
from tests.fakes.host import FakeNode
from tests.fakes.net import FakeNet


@dataclass
class Program:
    """A unit that listens on one port."""

    port: int
    versions: tuple[int, ...] = (4, 6)  # of IP
    status: int = 200
    hangs: bool = False


@dataclass
class FakeSockets:
    services: "FakeServices"
    node: FakeNode
    inbox: list[tuple[IPv6Address, bytes]] = field(default_factory=list)

    def send(self, address: IPv6Address, raw: bytes) -> None:
        net = self.services.net
        target = net.owner_of(address)
        if target is None or self.services.loses(self.node.name, target.name):
            return
        if target.name in self.services.running and net.connected(self.node, address):
            (source,) = (device.address for device in self.node.wireguard.devices.values())
            assert source is not None
            self.services.running[target.name].sockets.inbox.append((source, raw))

    def receive(self, seconds: float, *, max_bytes: int) -> Iterable[tuple[IPv6Address, bytes]]:
        received, self.inbox = self.inbox, []
        return [(source, raw[:max_bytes]) for source, raw in received]

    def ask(
        self, address: IPv6Address | IPv4Address, port: int, request: str | None, *, seconds: float
    ) -> int | None:
        for unit, program in self.services.programs.get(self.node.name, {}).items():
            listens = program.port == port and address.version in program.versions
            if listens and self.node.units.unit(unit).active:
                if program.hangs and request:
                    raise TimeoutError
                return program.status if request else None
        raise ConnectionRefusedError


@dataclass
class Process:
    registrar: Registrar
    sockets: FakeSockets
    start: int  # the number of the unit's start
    renews_at: float = 0.0


@dataclass
class FakeServices:
    """The programs and the registrars of all nodes. A registrar works only during `run`."""

    net: FakeNet
    programs: dict[str, dict[str, Program]] = field(default_factory=dict)
    running: dict[str, Process] = field(default_factory=dict)
    loses: Callable[[str, str], bool] = lambda source, target: False
    tolerated: tuple[type[BaseException], ...] = ()
    """These errors end a registrar, which systemd then starts again."""

    def install(self, name: str, unit: str, program: Program) -> None:
        node = self.net.nodes[name]
        self.programs.setdefault(name, {})[unit] = program
        node.units.unit(unit).enabled = True
        node.units.on_start[companion_of(unit)] = partial(_start_companion, node, unit)

    def start(self, name: str, unit: str) -> None:
        node = self.net.nodes[name]
        node.units.start_without_effect(unit)
        if node.paths.service_drop_in(unit).exists():
            node.units.start_without_effect(companion_of(unit))

    def crash(self, name: str, unit: str) -> None:
        node = self.net.nodes[name]
        node.units.unit(unit).active = node.units.unit(companion_of(unit)).active = False
        for marker in node.paths.service_markers.glob(f"{unit}*"):
            marker.unlink()

    def stop(self, name: str, unit: str, each_step: Callable[[], None] = lambda: None) -> float:
        """Stop the unit as its companion does. Return the seconds for which the program ran on."""
        markers, begun = self.net.nodes[name].paths.service_markers, self.net.clock.monotonic()
        (markers / unit).unlink(missing_ok=True)
        while any(markers.glob(f"{unit}+*")) and self.net.clock.monotonic() - begun < 15:
            self.run(0.2)
            each_step()
        self.crash(name, unit)
        return self.net.clock.monotonic() - begun

    def run(self, seconds: float = 1.0, *, step: float = 0.2) -> None:
        for _ in range(round(seconds / step)):
            for node in list(self.net.nodes.values()):
                try:
                    self._step(node)
                except self.tolerated:
                    self.running.pop(node.name, None)
            self.net.clock.sleep(step)

    def _step(self, node: FakeNode) -> None:
        unit, process = node.units.unit(REGISTRAR_UNIT), self.running.get(node.name)
        if not (node.alive and unit.active):
            self.running.pop(node.name, None)
            return
        if process is None or process.start != unit.starts:
            sockets = FakeSockets(self, node)
            process = Process(Registrar(node.host, sockets, _at_once), sockets, unit.starts)
            self.running[node.name] = process
        registrar = process.registrar
        registrar.step(0.0)
        if registrar.named is not registrar.picture:
            registrar.write_names()
        self._write_keys(process)
        unit.active = registrar.is_needed

    def _write_keys(self, process: Process) -> None:
        """That thread's wait for a dead etcd must delay no report."""
        registrar, now = process.registrar, self.net.clock.monotonic()
        if registrar.registered is not registrar.picture or now >= process.renews_at:
            process.renews_at = now + RENEW_SECONDS
            with self.net.clock.standing_still():
                registrar.write_keys()


def _at_once(work: Callable[[], None]) -> None:
    work()


def _start_companion(node: FakeNode, unit: str) -> bool:
    node.paths.service_markers.mkdir(exist_ok=True)
    (node.paths.service_markers / unit).touch()
    return True
