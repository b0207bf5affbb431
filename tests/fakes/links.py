"""A machine's network interfaces, routes, routing rules and UDP ports, in memory."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

from keel.ports.links import MAIN_TABLE, Link, Rule
from keel.values.types import RELAY_NETWORK
from tests.fakes.wireguard import Device

Address = IPv4Address | IPv6Address


@dataclass
class FakeLinks:
    """A fake of NetlinkLinks. The longest prefix wins, and the default route is through wan0.

    `policy` has the routing rules. Every table but the main one has only a default route, through
    the interface that `tables` names.
    """

    devices: dict[str, Device] = field(default_factory=dict)
    links: dict[str, Link] = field(default_factory=dict)
    ports: set[int] = field(default_factory=set)
    policy: list[Rule] = field(default_factory=list)
    tables: dict[int, str] = field(default_factory=dict)
    default: str | None = "wan0"
    blackholes: list[IPv4Network] = field(default_factory=list)

    def link(self, name: str) -> Link | None:
        return self.links.get(name)

    def interfaces(self) -> Mapping[str, Mapping[str, str]]:
        return {name: link.ports for name, link in self.links.items()}

    def ipv4_routes(self) -> tuple[tuple[IPv4Network, str | None], ...]:
        own = [(device.ipv4.network, name) for name, device in self.devices.items() if device.ipv4]
        others = [(route, link.name) for link in self.links.values() for route in link.routes]
        ipv4 = [(route, name) for route, name in others if isinstance(route, IPv4Network)]
        return (*own, *ipv4, *((route, None) for route in self.blackholes))

    def interface_for(self, address: Address) -> str | None:
        return self._route(address)[1]

    def table_for(self, address: IPv6Address) -> int | None:
        table, interface = self._route(address)
        return table if interface else None

    def rules(self) -> tuple[Rule, ...]:
        return tuple(sorted(self.policy, key=lambda rule: rule.priority))

    def udp_ports(self) -> frozenset[int]:
        return frozenset(self.ports)

    def _route(self, address: Address) -> tuple[int | None, str | None]:
        for rule in self.rules():
            if address not in rule.destination:
                continue
            if rule.table == MAIN_TABLE:
                break
            if rule.table is None or rule.table in self.tables:
                return rule.table, self.tables.get(rule.table or 0)
        routes: dict[str, tuple[IPv4Network | IPv6Network, ...]] = {
            name: (device.prefix, RELAY_NETWORK, *([device.ipv4.network] if device.ipv4 else []))
            for name, device in self.devices.items()
            if device.prefix
        }
        routes |= {link.name: link.routes for link in self.links.values()}
        matches = [
            (route.prefixlen, name) for name in routes for route in routes[name] if address in route
        ]
        return MAIN_TABLE, max(matches)[1] if matches else self.default
