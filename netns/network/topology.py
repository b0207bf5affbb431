"""The names, addresses and link qualities of a lab. This module has no side effects.

                         the underlay: 198.51.100.0/24 and 2001:db8:64::/64
              .1 / ::1                    .2 / ::2                    .3 / ::3
        +-------------------+       +-------------------+       +-------------------+
        |   a               |       |   b               |       |   c               |
        |   keel0    wan0   |       |   keel0    wan0   |       |   keel0    wan0   |
        +--------------|----+       +--------------|----+       +--------------|----+
                       |                           |                           |
        +--------------+---------------------------+---------------------------+----+
        |   the link: for each ordered pair (from, to) its own delay, jitter, loss, |
        |   cut, MTU and rate                                                       |
        +---------------------------------------------------------------------------+

Each appliance is Debian with systemd as PID 1, in a separate network namespace. An appliance can
reach neither this machine nor this machine's network. An appliance behind NAT has a private
address, and its router (netns.network.router) has the address on the underlay. Behind a router of
the kind `firewall`, the appliance also has a global IPv6 address, such as 2001:db8:64:2::2.
"""

from __future__ import annotations

import ipaddress
import re
import string
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import NewType

Name = NewType("Name", str)

INTERFACE = "wan0"
IPV4 = ipaddress.IPv4Network("198.51.100.0/24")
IPV6 = ipaddress.IPv6Network("2001:db8:64::/64")
PREFIXES = ipaddress.IPv6Network("2001:db8:64::/48")  # The underlay, and a /64 for each firewall.
MAX_MEMBERS = 15  # A `prio` qdisc has 16 bands: a default band, and one per sender.
MAX_HOST = 254  # The last address of the IPv4 underlay.
WIREGUARD_PORT = 51820


class Family(StrEnum):
    """The address family of the underlay."""

    DUAL = "dual"
    IPV4 = "ipv4"
    IPV6 = "ipv6"


class Mode(StrEnum):
    """installation.mode of an appliance's spec."""

    LOCAL = "local"
    CLOUD = "cloud"
    CLOUD_ADVANCED = "cloud_advanced"


class Nat(StrEnum):
    """The kind of router in front of an appliance."""

    MASQUERADE = "masquerade"  # Keeps the source port, and drops unsolicited packets.
    RANDOM = "random"  # Like MASQUERADE, but with a random source port for each destination.
    STICKY = "sticky"  # Like MASQUERADE, but a flow keeps its old public address after a move.
    ONE_TO_ONE = "1:1"  # Translates only the address, in both directions.
    FIREWALL = "firewall"  # Like MASQUERADE, and routes an IPv6 prefix that gets only replies.


class BadLink(ValueError):
    """The description of a link is invalid."""

    def __init__(self, text: str) -> None:
        super().__init__(
            f"{text!r} is not a valid link. Specify the delay, jitter and loss of one direction, "
            "as in 125ms,12.5ms,1%. The jitter must not exceed the delay"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Quality:
    """One direction between two appliances. The delay varies uniformly by +/- the jitter."""

    delay_ms: float = 0.0
    jitter_ms: float = 0.0
    loss_percent: float = 0.0
    cut: bool = False
    mtu: int = 1500
    rate: int = 0
    """In bytes per second. 0 is no limit."""

    def __str__(self) -> str:
        cut = ", cut" if self.cut else ""
        mtu = f", mtu {self.mtu}" if self.mtu != 1500 else ""
        rate = f", {self.rate / 1000:g} kB/s" if self.rate else ""
        return f"{self.delay_ms:g}ms,{self.jitter_ms:g}ms,{self.loss_percent:g}%{mtu}{rate}{cut}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """An appliance's name and addresses on the underlay. Behind NAT, its router has them."""

    name: Name
    index: int
    addresses: tuple[str, ...]  # With prefix lengths.
    nat: Nat | None = None

    @property
    def namespace(self) -> str:
        """The network namespace that is attached to the link."""
        return f"router-{self.name}" if self.nat else self.name

    @property
    def private(self) -> str:
        """The appliance's own address if it is behind NAT."""
        return f"192.168.{self.index}.2"

    @property
    def gateway(self) -> str:
        """The router's address on the private network."""
        return f"192.168.{self.index}.1"

    @property
    def mac(self) -> str:
        return f"02:00:00:00:00:{self.index:02x}"

    @property
    def hosts(self) -> tuple[str, ...]:
        """The addresses without prefix lengths."""
        return tuple(str(ipaddress.ip_interface(address).ip) for address in self.addresses)


_QUALITY = re.compile(r"(\d+(?:\.\d+)?)ms,(\d+(?:\.\d+)?)ms,(\d+(?:\.\d+)?)%")


def parse_quality(text: str) -> Quality:
    """Parse `DELAYms,JITTERms,LOSS%`, which describes one direction. Raises BadLink."""
    match = _QUALITY.fullmatch(text.strip())
    if not match:
        raise BadLink(text)
    delay, jitter, loss = (float(number) for number in match.groups())
    if jitter > delay or loss > 100:
        raise BadLink(text)
    return Quality(delay_ms=delay, jitter_ms=jitter, loss_percent=loss)


def names(count: int) -> tuple[Name, ...]:
    """Return the first names of a, b, c, ..."""
    return tuple(Name(letter) for letter in string.ascii_lowercase[:count])


def node(
    name: Name, family: Family = Family.DUAL, *, host: int = 0, nat: Nat | None = None
) -> Node:
    """Return an appliance. Its addresses end in `host`, or else in its position in the alphabet."""
    index = string.ascii_lowercase.index(name) + 1
    number = host or index
    ipv4 = f"{IPV4[number]}/{IPV4.prefixlen}"
    host_bits = (number << 64) + 2 if nat == Nat.FIREWALL else number
    ipv6 = f"{PREFIXES[host_bits]}/{IPV6.prefixlen}"
    of_family = {Family.DUAL: (ipv4, ipv6), Family.IPV4: (ipv4,), Family.IPV6: (ipv6,)}
    addresses = of_family[family] if nat in (None, Nat.FIREWALL) else (ipv4,)
    return Node(name=name, index=index, addresses=addresses, nat=nat)


def pairs(every: Iterable[Name], one: Name) -> list[tuple[Name, Name]]:
    """Return both directions between one appliance and each other appliance."""
    return [pair for other in every if other != one for pair in ((one, other), (other, one))]


def spec(member: Node, mode: Mode) -> str:
    """Return the /etc/keel/spec.yaml of an appliance."""
    host = ipaddress.ip_address(member.hosts[0])
    endpoint = f"[{host}]:{WIREGUARD_PORT}" if host.version == 6 else f"{host}:{WIREGUARD_PORT}"
    return f"""\
installation:
  mode: {mode}
node:
  name: {member.name}
network:
  wireguard:
    interface: keel0
    port: {WIREGUARD_PORT}
    mtu: 1280
    endpoints: ["{endpoint}"]
    keepalive: 10
  tcp_bound: auto
overlays:
  etcd: disabled
"""
