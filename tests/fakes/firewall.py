"""The packets with which `keel mesh doctor` tests a firewall, on their way between fake nodes."""

from collections.abc import Iterator
from functools import partial
from ipaddress import IPv4Address, IPv6Address

from keel.ports.packets import Flow
from keel.values.types import RELAY_NETWORK, Endpoint
from tests.fakes.host import FakeNode
from tests.fakes.wireguard import Device

Crossing = tuple[FakeNode, Flow]


def tcp(
    hook: str, port: int, interface: str, remote: IPv4Address | IPv6Address | None, *, reply: bool
) -> Flow:
    flow = partial(Flow, protocol="tcp", port=port, interface=interface, remote=remote)
    return flow(hook=hook, is_source_port=reply)


def udp(hook: str, device: Device, endpoint: Endpoint | None) -> Flow:
    flow = partial(Flow, hook=hook, protocol="udp", port=device.port)
    if endpoint is None or endpoint.host in RELAY_NETWORK:
        return flow(is_source_port=hook == "output", interface=device.name)
    return flow(is_source_port=hook == "output", remote=endpoint.host)


def on_loopback(
    node: FakeNode, address: IPv4Address | IPv6Address, port: int
) -> Iterator[Crossing]:
    for reply in (False, True):
        for hook in ("output", "input"):
            yield node, tcp(hook, port, "lo", address, reply=reply)


def carry(crossings: Iterator[Crossing]) -> None:
    """Pass the packet through one firewall after the other, until one of them drops it."""
    for node, flow in crossings:
        if not node.machine.passes(flow):
            return
