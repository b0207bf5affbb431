"""A machine's other network interfaces, routes and UDP ports, in memory."""

from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address

from keel.ports.links import Link


@dataclass
class FakeLinks:
    """A fake of NetlinkLinks. The longest prefix wins, and the default route is through wan0."""

    links: dict[str, Link] = field(default_factory=dict)
    ports: set[int] = field(default_factory=set)

    def link(self, name: str) -> Link | None:
        return self.links.get(name)

    def interface_for(self, address: IPv4Address | IPv6Address) -> str | None:
        matches = [
            (route.prefixlen, link.name)
            for link in self.links.values()
            for route in link.routes
            if address in route
        ]
        return max(matches)[1] if matches else "wan0"

    def udp_ports(self) -> frozenset[int]:
        return frozenset(self.ports)
