"""Renders the nftables rules that admit `network.bridges` and `network.ipv4_range`. Pure.

The rules extend the table of keel.mesh.wireguard.firewall. Here, a mesh address is an address in
the mesh's prefix or in the IPv4 range. Bridges are listed by name, because a bridge may be the LAN.
Because a container uses its member's address, the members need no routes to containers, and can all
use the same subnet.

Invariants:
* Every node has these rules, also without the settings. Only a listed bridge needs connection
  tracking.
* A packet from a mesh address arrives only on the mesh's interface or the loopback. A packet to a
  mesh address may also arrive on a listed bridge. Both are checked before any translation, so a
  port that is published at a mesh address is closed to the LAN.
* A packet to the IPv4 range never leaves the host unencrypted.
* The mesh's interface forwards only from and to the listed bridges, whoever has turned forwarding
  on. A bridge reaches only mesh addresses there, and so no relay address.
* (B1) A container has its member's address, on other members and on its own member. It reaches
  neither the channel nor etcd's peer port of any member.
* WireGuard sends nothing to the IPv4 range, so no packet circles there, and fragments are safe.
* The proxy's port for bridges is closed to the other members, so it is no way around an operator's
  rule for etcd's client port.
* (B2) A blocked packet is rejected, so that its sender does not wait, only if the packet comes from
  this machine, from a bridge or from the mesh. A packet from any other network, or with a forged
  mesh address as its source, gets no answer.
"""

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

from msgspec import Struct

from keel.ports import CHANNEL_PORT
from keel.ports.etcd import BRIDGE_PORT, CLIENT_PORT, PEER_PORT
from keel.values.types import parse_interface

_BEFORE_MASQUERADE = 90
"""The rules of Docker and podman have priority 100, and would choose the relay address."""

ARRIVALS = "access_arrivals"
"""The chain that blocks the bridges that are not listed, and other networks in the IPv4 range."""

_BLOCK = "counter goto access_blocked"
_BLOCKED_CHAIN = "  chain access_blocked {\n    drop\n  }\n"
REJECTIONS = """\
insert rule inet keel access_blocked reject with icmpx type admin-prohibited
insert rule inet keel access_blocked meta l4proto tcp reject with tcp reset
"""
"""These rules (B2) are loaded separately, because a kernel may not support `reject`. Such a kernel
drops the packets instead."""


class Access(Struct, frozen=True, kw_only=True):
    interface: str
    port: int  # WireGuard's
    prefix: IPv6Network
    address: IPv6Address
    ipv4_range: IPv4Network | None
    ipv4_address: IPv4Address | None  # During a collision, a node has a range but no address.
    bridges: tuple[str, ...]
    has_etcd_proxy: bool

    @property
    def networks(self) -> Iterator[tuple[str, IPv4Network | IPv6Network]]:
        """The mesh's networks, each after the word for its protocol in nftables."""
        yield "ip6", self.prefix
        if self.ipv4_range:
            yield "ip", self.ipv4_range

    @property
    def addresses(self) -> Iterator[tuple[str, IPv4Address | IPv6Address]]:
        yield "ip6", self.address
        if self.ipv4_address:
            yield "ip", self.ipv4_address


def render(access: Access) -> str:
    """Return the input for `nft -f -` that follows `ruleset` and `relayed_rules`."""
    chains = (
        _BLOCKED_CHAIN,
        _chain(ARRIVALS, "filter hook prerouting priority raw", _arrivals(access)),
        _chain("access_forward", "filter hook forward priority filter - 10", _forward(access)),
        _chain("access_output", "filter hook output priority filter - 10", _output(access)),
        *_translations(access),
        _chain("bridges_to_etcd", "nat hook prerouting priority dstnat", _to_etcd_proxy(access)),
    )
    exceptions = (f"insert rule inet keel {rule}\n" for rule in _exceptions(access))
    return "".join(("table inet keel {\n", *chains, "}\n", *exceptions))


def _exceptions(access: Access) -> Iterator[str]:
    """Yield the exceptions to the table's own chains, each after the name of its chain."""
    if access.ipv4_address:
        between_members = f"ip saddr {access.ipv4_range} ip daddr {access.ipv4_address}"
        yield f"relayed_input iifname {_names(access.interface)} {between_members} accept"
    if access.bridges:
        yield f"input iifname {_names(*access.bridges)} ip6 daddr {access.address} accept"


def _arrivals(access: Access) -> Iterator[str]:
    own = (access.interface, "lo")
    # A mesh address is accepted only on the mesh's interface, the loopback or a listed bridge.
    for ip, network in access.networks:
        yield f"iifname != {_names(*own)} {ip} saddr {network} counter drop"
        from_outside = f"iifname != {_names(*own, *access.bridges)} {ip} daddr {network}"
        # A sender on a bridge gets a rejection, so that it does not wait.
        yield f'{from_outside} meta iifkind "bridge" {_BLOCK}'
        yield f"{from_outside} counter drop"
    if access.bridges:  # These two services have no IPv4 address.
        services = f"ip6 daddr {access.prefix} tcp dport {{ {PEER_PORT}, {CHANNEL_PORT} }}"
        yield f"iifname {_names(*access.bridges)} {services} {_BLOCK}"
    # The proxy's port for bridges is closed to the other members.
    if access.bridges and access.has_etcd_proxy:
        proxy = f"ip6 daddr {access.address} tcp dport {BRIDGE_PORT}"
        yield f"iifname {_names(access.interface)} {proxy} {_BLOCK}"


def _forward(access: Access) -> Iterator[str]:
    mesh = _names(access.interface)
    if access.bridges:  # The mesh's interface forwards only from and to the listed bridges.
        bridges = _names(*access.bridges)
        for ip, network in access.networks:
            yield f"iifname {bridges} oifname {mesh} {ip} daddr {network} accept"
        yield f"iifname {mesh} oifname {bridges} ct status snat,dnat accept"
    yield f"iifname {mesh} {_BLOCK}"
    yield f"oifname {mesh} counter drop"
    if access.ipv4_range:
        # A packet to the IPv4 range never leaves the host unencrypted.
        yield f"ip daddr {access.ipv4_range} counter drop"


def _output(access: Access) -> Iterator[str]:
    if access.ipv4_range:
        to_range = f"ip daddr {access.ipv4_range}"
        yield f"oifname != {_names(access.interface, 'lo')} {to_range} {_BLOCK}"
        # WireGuard sends nothing to the IPv4 range, so no packet circles there.
        yield f"{to_range} udp sport {access.port} counter drop"


def _translations(access: Access) -> Iterator[str]:
    """Yield the chains that give a container its member's address (B1)."""
    if not access.bridges:
        return
    bridges = f"iifname {_names(*access.bridges)}"
    mesh = _names(access.interface)
    yield _chain(
        "bridges_to_others",
        f"nat hook postrouting priority {_BEFORE_MASQUERADE}",
        (f"{bridges} oifname {mesh} snat {ip} to {own}" for ip, own in access.addresses),
    )
    yield _chain(
        "bridges_to_this_node",
        f"nat hook input priority {_BEFORE_MASQUERADE}",
        (f"{bridges} {ip} daddr {own} snat {ip} to {own}" for ip, own in access.addresses),
    )


def _to_etcd_proxy(access: Access) -> Iterator[str]:
    """This node's etcd cannot reply to a bridge (keel.mesh.node.etcd_proxy)."""
    if access.bridges and access.has_etcd_proxy:
        to_etcd = f"ip6 daddr {access.address} tcp dport {CLIENT_PORT}"
        proxy = f"[{access.address}]:{BRIDGE_PORT}"
        yield f"iifname {_names(*access.bridges)} {to_etcd} dnat ip6 to {proxy}"


def _chain(name: str, kind: str, rules: Iterable[str]) -> str:
    """Return "" for a chain without rules."""
    body = "".join(f"    {rule}\n" for rule in rules)
    return body and f"  chain {name} {{\n    type {kind}; policy accept;\n{body}  }}\n"


def _names(*interfaces: str) -> str:
    quoted = ", ".join(f'"{parse_interface(name)}"' for name in interfaces)
    return quoted if len(interfaces) == 1 else f"{{ {quoted} }}"
