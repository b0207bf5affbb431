"""The machine's network interfaces, routes and ports. Nothing here changes any of them."""

from collections.abc import Mapping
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

MAIN_TABLE = 254


class Link(Struct, frozen=True, kw_only=True):
    """A network interface. `routes` has the destinations of its routes in all routing tables."""

    name: str
    kind: str  # This is `wireguard` for the kernel's interface, and `tun` for wireguard-go.
    up: bool
    mtu: int
    addresses: tuple[IPv4Interface | IPv6Interface, ...]
    routes: tuple[IPv4Network | IPv6Network, ...]
    ports: Mapping[str, str] = {}  # The kind of each interface in a bridge, "" for a network card.


class Rule(Struct, frozen=True, kw_only=True):
    """A routing rule. `text` has the syntax of `ip rule`, without the priority."""

    priority: int
    destination: IPv4Network | IPv6Network
    table: int | None  # None if the rule rejects the packet.
    text: str


class Links(Protocol):
    def link(self, name: str) -> Link | None:
        """The interface, or None if it does not exist."""

    def interfaces(self) -> Mapping[str, Mapping[str, str]]:
        """The name of every interface, with its `Link.ports`."""

    def ipv4_routes(self) -> tuple[tuple[IPv4Network, str | None], ...]:
        """The destination and the interface of the routes in all tables, local ones included."""

    def interface_for(self, address: IPv4Address | IPv6Address) -> str | None:
        """The interface through which a packet to the address leaves, or None without a route."""

    def table_for(self, address: IPv6Address) -> int | None:
        """The routing table that has the chosen route to the address, or None without a route."""

    def rules(self) -> tuple[Rule, ...]:
        """The routing rules by priority, except those that select only special packets, for
        example by their source or their mark."""

    def udp_ports(self) -> frozenset[int]:
        """The local UDP ports that are in use."""
