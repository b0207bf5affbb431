"""Kinds of packets, and how many of them this host's firewall has let pass."""

from ipaddress import IPv4Address, IPv6Address

from msgspec import Struct


class Flow(Struct, frozen=True, kw_only=True):
    """The packets of one kind. Of a TCP connection, only the first packet of each side counts."""

    hook: str  # `input` or `output`
    protocol: str  # `tcp` or `udp`
    port: int
    is_source_port: bool = False
    interface: str | None = None  # None for any interface
    remote: IPv4Address | IPv6Address | None = None  # None for any address


class Count(Struct, frozen=True, kw_only=True):
    """The packets that have reached the firewall's first chain, and have passed its last."""

    seen: int = 0
    passed: int = 0
    lost_at: int | None = None  # the priority of the chains that the packets entered and never left

    @property
    def is_dropped(self) -> bool:
        return self.seen > 0 and self.passed == 0
