"""The link backend for kernels without netem.

One process in the lab's namespaces forwards packets between the appliances' TUN interfaces. It is
controlled through a socket, with one JSON request and one JSON response per connection.
"""

from __future__ import annotations

import contextlib
import ctypes
import dataclasses
import fcntl
import ipaddress
import json
import os
import select
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from netns.machines.process import SHORT_PATIENCE_SECONDS
from netns.network.link import Counters, Pair, Shaper
from netns.network.topology import INTERFACE, Name, Node, Quality

CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
BATCH = 64  # The most packets to read from one interface before serving the others.
REQUEST_BYTES = 1 << 20


class UserspaceLink:
    """The Link that controls the forwarding process through its socket."""

    name = "userspace"

    def __init__(self, control: Path) -> None:
        self._control = control

    def attach(self, member: Node) -> None:
        self._request(
            do="attach", name=member.name, namespace=member.namespace, addresses=member.addresses
        )

    def detach(self, member: Node) -> None:
        self._request(do="detach", name=member.name)

    def shape(self, qualities: Mapping[Pair, Quality]) -> None:
        self._request(
            do="shape", qualities=[[*pair, dataclasses.asdict(q)] for pair, q in qualities.items()]
        )

    def counters(self) -> dict[Pair, Counters]:
        return {
            (Name(a), Name(b)): Counters(**counts) for a, b, counts in self._request(do="counters")
        }

    def _request(self, **request: object) -> Any:
        with socket.socket(socket.AF_UNIX) as channel:
            channel.settimeout(SHORT_PATIENCE_SECONDS)
            channel.connect(str(self._control))
            channel.sendall(json.dumps(request).encode() + b"\n")
            answer = json.loads(channel.makefile("rb").readline())
        if "error" in answer:
            raise OSError(f"link: {answer['error']}")
        return answer["result"]


def destination(packet: bytes) -> bytes:
    """Return the destination address of an IP packet, or b"" for other data."""
    version = packet[0] >> 4 if packet else 0
    if version == 4 and len(packet) >= 20:
        return packet[16:20]
    if version == 6 and len(packet) >= 40:
        return packet[24:40]
    return b""


def open_tun(namespace: Path) -> int:
    """Create a TUN interface in a network namespace, and return its non-blocking descriptor.

    Closing the descriptor removes the interface.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/self/ns/net").open("rb") as home, namespace.open("rb") as there:
        _setns(libc, there.fileno())
        try:
            tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", INTERFACE.encode(), IFF_TUN_NO_PI))
        finally:
            _setns(libc, home.fileno())
    return tun


class Carrier:
    """The state and the main loop of the forwarding process."""

    def __init__(self, control: Path, namespaces: Path, seed: int) -> None:
        self._namespaces = namespaces
        self._shaper = Shaper(seed)
        self._tuns: dict[Name, int] = {}
        self._owners: dict[int, Name] = {}
        self._routes: dict[bytes, Name] = {}
        self._poll = select.poll()
        self._server = socket.socket(socket.AF_UNIX)
        self._server.bind(str(control))
        self._server.listen()
        self._poll.register(self._server, select.POLLIN)

    def run(self) -> None:
        """Forward packets until the process is killed."""
        while True:
            wait = self._shaper.wait_seconds(time.monotonic())
            for descriptor, _ in self._poll.poll(None if wait is None else wait * 1000):
                if descriptor == self._server.fileno():
                    self._serve()
                elif descriptor in self._owners:
                    self._read(descriptor)
            for target, packet in self._shaper.due(time.monotonic()):
                if target in self._tuns:
                    # An interface that is down or full drops packets, as a real interface does.
                    with contextlib.suppress(OSError):
                        os.write(self._tuns[target], packet)

    def _read(self, descriptor: int) -> None:
        source = self._owners[descriptor]
        now = time.monotonic()
        for _ in range(BATCH):
            try:
                packet = os.read(descriptor, 65536)
            except OSError:  # No packet is waiting, or the interface is down.
                return
            target = self._routes.get(destination(packet))
            if target is not None:  # Drop multicast, and packets to unknown addresses.
                self._shaper.offer((source, target), packet, now)

    def _serve(self) -> None:
        channel, _ = self._server.accept()
        with channel:
            channel.settimeout(SHORT_PATIENCE_SECONDS)
            try:
                request = json.loads(channel.makefile("rb").readline(REQUEST_BYTES))
                answer: dict[str, object] = {"result": self._do(request)}
            except (OSError, ValueError, KeyError, subprocess.CalledProcessError) as error:
                answer = {"error": f"{type(error).__name__}: {error}"}
            with contextlib.suppress(OSError):
                channel.sendall(json.dumps(answer).encode() + b"\n")

    def _do(self, request: dict[str, Any]) -> object:
        match request["do"]:
            case "attach":
                self._attach(Name(request["name"]), request["namespace"], request["addresses"])
            case "detach":
                self._detach(Name(request["name"]))
            case "shape":
                for source, target, quality in request["qualities"]:
                    self._shaper.shape((source, target), Quality(**quality))
            case "counters":
                return [[*pair, dataclasses.asdict(c)] for pair, c in self._shaper.counters.items()]
            case other:
                raise ValueError(f"unknown request {other}")
        return None

    def _attach(self, name: Name, namespace: str, addresses: list[str]) -> None:
        self._detach(name)
        tun = open_tun(self._namespaces / namespace)
        commands = [
            f"address add {address} dev {INTERFACE} nodad"
            for address in addresses
            if ":" in address
        ]
        commands += [
            f"address add {address} dev {INTERFACE}" for address in addresses if ":" not in address
        ]
        commands += [f"link set {INTERFACE} up", "link set lo up"]
        batch = "\n".join(commands) + "\n"
        subprocess.run(["ip", "-n", namespace, "-batch", "-"], input=batch, text=True, check=True)
        self._tuns[name] = tun
        self._owners[tun] = name
        self._routes |= {ipaddress.ip_interface(address).ip.packed: name for address in addresses}
        self._poll.register(tun, select.POLLIN)

    def _detach(self, name: Name) -> None:
        self._routes = {address: owner for address, owner in self._routes.items() if owner != name}
        tun = self._tuns.pop(name, None)
        if tun is not None:
            self._poll.unregister(tun)
            del self._owners[tun]
            os.close(tun)


def _setns(libc: ctypes.CDLL, descriptor: int) -> None:
    if libc.setns(descriptor, CLONE_NEWNET) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"setns: {os.strerror(number)}")


def hurry() -> None:
    """Request real-time priority, because waiting for a core would add delay.

    If the request is denied, the measurement before a scenario detects any added delay.
    """
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))


if __name__ == "__main__":
    hurry()
    Carrier(Path(sys.argv[1]), Path("/run/netns"), int(sys.argv[2])).run()
