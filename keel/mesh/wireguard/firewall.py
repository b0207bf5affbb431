"""Renders the nftables tables `inet keel` and `netdev keel`. Pure.

Invariants:
* (F1) Packets from or to a mesh address use only the mesh's interface, or the loopback. On another
  interface they are forged, or would leave the host unencrypted.
* The temporary address of an invite reaches only this node's channel, gets only the channel's
  answers, and is never forwarded.
* All other traffic is left to the machine's own firewall, which may also drop packets that this
  table accepts.
* (F2) IPv4 on the mesh's interface reaches only this node's WireGuard port, and only at this node's
  relay address. That address is not reachable through any other interface.
* A relay sends a packet back into the mesh's interface only, and only if the packet comes from a
  member's own relay address. So it relays no packet that another relay has forwarded.
* (F3) A packet that circles between relays grows with every round, and is dropped as soon as it
  needs fragments. Fragments would multiply.
* A forwarded packet reaches neither the channel, the registrar nor etcd's peer port, whatever the
  spec says. Masquerading would give that packet this member's address.

keel.mesh.wireguard.access_rules closes the mesh to every bridge that the spec does not list. That
module also has the only exceptions: for the listed bridges (F1), and for this node's address in the
IPv4 range (F2).
"""

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

from keel.mesh.reach import relay_addresses
from keel.mesh.wireguard.wg_config import RELAYED_PACKET
from keel.ports import CHANNEL_PORT
from keel.ports.etcd import PEER_PORT
from keel.results.errors import Internal
from keel.values.types import RELAY_NETWORK, parse_interface

DELETE_TABLE = "table inet keel\ndelete table inet keel\n"  # This works even without a table.
DELETE_RELAY_TABLE = "table netdev keel\ndelete table netdev keel\n"

_RULES = """\
table inet keel {{
  chain input {{
    type filter hook input priority filter - 10; policy accept;
    iifname != {{ "{interface}", "lo" }} ip6 saddr {prefix} counter drop
    iifname != {{ "{interface}", "lo" }} ip6 daddr {prefix} counter drop
    iifname "{interface}" ip6 saddr {invites} ip6 daddr {address} tcp dport {port} accept
    iifname "{interface}" ip6 saddr {invites} counter drop
  }}
  chain forward {{
    type filter hook forward priority filter - 10; policy accept;
    iifname != "{interface}" ip6 saddr {prefix} counter drop
    oifname != "{interface}" ip6 daddr {prefix} counter drop
    ip6 saddr {invites} counter drop
    ip6 daddr {invites} counter drop
    ip6 daddr {prefix} tcp dport {{ {peer_port}, {port} }} counter drop
    ip6 daddr {prefix} udp dport {port} counter drop
  }}
  chain output {{
    type filter hook output priority filter - 10; policy accept;
    oifname != {{ "{interface}", "lo" }} ip6 daddr {prefix} counter drop
    oifname "{interface}" ip6 daddr {invites} tcp sport {port} accept
    oifname "{interface}" ip6 daddr {invites} counter drop
  }}
}}
"""

_RELAYED_RULES = """\
table inet keel {{
  chain relayed_input {{
    type filter hook prerouting priority raw; policy accept;
    iifname "{interface}" ip daddr {own} meta l4proto udp udp dport {port} accept
    iifname "{interface}" meta nfproto ipv4 counter drop
    ip daddr {own} counter drop
  }}
}}
"""

# The rule turns "from S, to N through this relay" into "from S through this relay, to N".
_RELAY_RULES = """\
table netdev keel {{
  chain relay {{
    type filter hook ingress device "{interface}" priority filter; policy accept;
    ip saddr {members} ip daddr {relayed} \
ip saddr set ip saddr | {relay_bits} ip daddr set ip daddr & {other_bits} \
counter fwd to "{interface}"
  }}
  chain fragments {{
    type filter hook egress device "{interface}" priority filter; policy accept;
    {outside_range}ip frag-off & 0x3fff != 0 counter drop
  }}
}}
"""

# This rule stops circling packets without the table above (F3). It drops only the sizes that a
# circling packet has when it first becomes too large. A larger size is a batch of packets from
# wireguard-go.
_LOOP_RULES = """\
table inet keel {{
  chain loops {{
    type filter hook output priority filter - 10; policy accept;
    ip daddr {network} meta length {smallest}-{largest} counter drop
  }}
}}
"""
_GROWTH_BYTES = 75  # in one round: the WireGuard, UDP and IPv4 headers, and WireGuard's padding


def invite_range(prefix: IPv6Network) -> IPv6Network:
    """Return prefix:ffff::/80, which contains the temporary addresses of invites."""
    return IPv6Network((int(prefix.network_address) | (0xFFFF << 48), 80))


def ruleset(*, interface: str, prefix: IPv6Network, address: IPv6Address) -> str:
    """Return the input for `nft -f -` that replaces the table in one transaction."""
    _check_name(interface)
    return DELETE_TABLE + _RULES.format(
        interface=interface,
        prefix=prefix.compressed,
        invites=invite_range(prefix).compressed,
        address=address.compressed,
        port=CHANNEL_PORT,
        peer_port=PEER_PORT,
    )


def relayed_rules(*, interface: str, number: int, port: int, may_rewrite: bool = True) -> str:
    """Return the rules for this node's own relayed packets. They follow the text of `ruleset`.

    A member sends its first relayed packet to the number of its own port. If the rules may not
    rewrite that number, a member with another port can only respond to this node's packets.
    """
    _check_name(interface)
    return _RELAYED_RULES.format(
        interface=interface,
        own=relay_addresses.own_address(number),
        port=f"set {port}" if may_rewrite else port,
    )


def relay_rules(*, interface: str, number: int, ipv4_range: IPv4Network | None = None) -> str:
    """Return the input for `nft -f -` that makes this node a relay. Not every kernel accepts it."""
    _check_name(interface)
    members = relay_addresses.relay_network(0)
    return DELETE_RELAY_TABLE + _RELAY_RULES.format(
        interface=interface,
        members=members,
        outside_range=f"ip daddr != {ipv4_range} " if ipv4_range else "",
        relayed=relay_addresses.relay_network(number),
        relay_bits=IPv4Address(number << relay_addresses.NUMBER_BITS),
        other_bits=IPv4Address(int(RELAY_NETWORK.netmask) | int(members.hostmask)),
    )


def rules_without_relay() -> str:
    """Return the rules that replace `relay_rules` on a kernel that rejects those."""
    return _LOOP_RULES.format(
        network=RELAY_NETWORK,
        smallest=RELAYED_PACKET + 1,
        largest=RELAYED_PACKET + _GROWTH_BYTES,
    )


def _check_name(interface: str) -> None:
    try:
        parse_interface(interface)
    except ValueError as error:
        raise Internal(f"{interface!r} is not a valid interface name") from error
