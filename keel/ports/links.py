"""The machine's network interfaces, routes and ports. Nothing here changes any of them."""

from ipaddress import (
    IPv4Address,
    IPv4Interface,
    IPv4Network,
    IPv6Address,
    IPv6Interface,
    IPv6Network,
)
from typing import Protocol

from msgspec import Struct


class Link(Struct, frozen=True, kw_only=True):
    """A network interface. `routes` has the destinations of its routes in all routing tables."""

    name: str
    kind: str  # This is `wireguard` for the kernel's interface, and `tun` for wireguard-go.
    up: bool
    mtu: int
    addresses: tuple[IPv4Interface | IPv6Interface, ...]
    routes: tuple[IPv4Network | IPv6Network, ...]


class Links(Protocol):
    def link(self, name: str) -> Link | None:
        """The interface, or None if it does not exist."""

    def interface_for(self, address: IPv4Address | IPv6Address) -> str | None:
        """The interface through which a packet to the address leaves, or None without a route."""

    def udp_ports(self) -> frozenset[int]:
        """The local UDP ports that are in use."""
