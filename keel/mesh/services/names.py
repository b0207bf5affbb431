"""Computes the lines of the services' block in /etc/hosts. Pure.

Invariants:
* Each declared instance always has its lines, which are comments while it is not healthy. Both
  forms have the same length. So a change of health moves no other line, and a program that reads
  the file during the change misses no other instance.
"""

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address

from keel.mesh.services.instances import Instance
from keel.values.types import NAME_DOMAIN


def name_of(service: str) -> str:
    return f"{service}.service.{NAME_DOMAIN}"


def ipv4_name_of(service: str) -> str:
    return f"{service}.service.ipv4.{NAME_DOMAIN}"


def lines(services: Iterable[list[Instance]]) -> Iterator[bytes]:
    """As for a member, the IPv6 lines come first, and the IPv4 name has lines of its own."""
    for instances in services:
        for one in instances:
            yield _line(one.member.address, name_of(one.service), is_on=one.serves_ipv6)
        for name in (name_of, ipv4_name_of):
            for one in instances:
                if one.ipv4:
                    yield _line(one.ipv4, name(one.service), is_on=one.serves_ipv4)


def _line(address: IPv4Address | IPv6Address, name: str, *, is_on: bool) -> bytes:
    return (f"{address}  {name}" if is_on else f"#{address} {name}").encode()
