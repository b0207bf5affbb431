"""The NAT router in front of an appliance: a network namespace with nftables rules.

    appliance b                 router-b
    wan0 192.168.2.2 ---------- lan0 192.168.2.1
                                wan0 198.51.100.2 ---------- the link

The router takes the appliance's place on the link, so delay, loss and cuts apply to the translated
packets. A router loses power with its appliance.

The network behind a router has only IPv4, unless the router is of the kind `firewall`. That router
also routes an IPv6 prefix without translation, and a move replaces the prefix.
"""

from __future__ import annotations

import contextlib
import ipaddress
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from netns.machines.appliance import within
from netns.network.topology import INTERFACE, PREFIXES, Nat, Node

INSIDE = "lan0"

# A home router drops packets that nobody asked for. Without the input rule, such a packet would
# leave a conntrack entry that occupies the appliance's port.
_MASQUERADE = """\
flush ruleset
table ip router {{
  chain translate {{
    type nat hook postrouting priority srcnat;
    oifname "{outside}" {translation}
  }}
  chain input {{
    type filter hook input priority filter;
    iifname "{outside}" icmp type echo-request accept
    iifname "{outside}" ct state new counter drop
  }}
  chain forward {{
    type filter hook forward priority filter;
    iifname "{outside}" ct state new counter drop
  }}
}}
"""

_FIREWALL = """\
table ip6 router {{
  chain forward {{
    type filter hook forward priority filter;
    iifname "{outside}" ct state != {{ established, related }} counter drop
  }}
}}
"""

_FORWARD_PORT = """\
add chain ip router ports {{ type nat hook prerouting priority dstnat; }}
add rule ip router ports iifname "{outside}" udp dport {port} dnat to {private}
insert rule ip router forward ct status dnat accept
"""

# A cloud's 1:1 NAT keeps no state, changes no port and filters nothing.
_ONE_TO_ONE = """\
flush ruleset
table ip router {{
  chain inward {{
    type filter hook prerouting priority raw;
    iifname "{outside}" ip daddr {public} ip daddr set {private}
  }}
  chain outward {{
    type filter hook postrouting priority srcnat;
    oifname "{outside}" ip saddr {private} ip saddr set {public}
  }}
}}
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Router:
    """The router of an appliance that is behind NAT."""

    node: Node
    anchor_pid: int

    def create(self) -> None:
        """Create the namespace, and connect it to the appliance's namespace."""
        for argv in wiring(self.node):
            self._within(argv)

    def translate(self) -> None:
        """Load the rules and the default route. Call this after each attachment to the link."""
        namespace = self.node.namespace
        self._within(["ip", "netns", "exec", namespace, "nft", "-f", "-"], input=rules(self.node))
        self._within(["ip", "-n", namespace, "route", "replace", "default", "dev", INTERFACE])
        if self.node.nat == Nat.FIREWALL:
            for argv in delegation(self.node):
                self._within(argv)

    def forward(self, port: int) -> None:
        """Forward a UDP port to the appliance, until the next move or power cut."""
        added = _FORWARD_PORT.format(outside=INTERFACE, port=port, private=self.node.private)
        self._within(["ip", "netns", "exec", self.node.namespace, "nft", "-f", "-"], input=added)

    def forget_after(self, seconds: int) -> None:
        """Forget idle TCP connections, and pick up none in the middle."""
        prefix = "/proc/sys/net/netfilter/nf_conntrack_tcp"
        script = f"echo {seconds} >{prefix}_timeout_established; echo 0 >{prefix}_loose"
        self._within(["ip", "netns", "exec", self.node.namespace, "sh", "-ec", script])

    def set_mtu(self, mtu: int) -> None:
        """Set the MTU towards the link. The appliance can learn it only from ICMP."""
        self._within(["ip", "-n", self.node.namespace, "link", "set", INTERFACE, "mtu", str(mtu)])

    @contextlib.contextmanager
    def narrow_uplink(self, rate: int, buffer_seconds: float) -> Iterator[None]:
        """Send all packets towards the link through one queue, at `rate` bytes a second."""
        tc = ["tc", "-n", self.node.namespace, "qdisc"]
        limits = f"rate {rate}bps burst 3000 limit {rate * buffer_seconds:.0f}".split()
        self._within([*tc, "add", "dev", INTERFACE, "root", "tbf", *limits])
        yield
        self._within([*tc, "delete", "dev", INTERFACE, "root"])

    def delete(self) -> None:
        """Remove the namespace, if it exists."""
        if Path(f"/proc/{self.anchor_pid}/root/run/netns/{self.node.namespace}").exists():
            self._within(["ip", "netns", "delete", self.node.namespace])

    def _within(self, argv: Sequence[str], *, input: str = "") -> None:
        subprocess.run(within(self.anchor_pid, argv), input=input, text=True, check=True)


def route_to_prefixes(member: Node, anchor_pid: int) -> None:
    """Give an appliance without a router a route to the prefixes behind the firewalls."""
    argv = ["ip", "-n", member.name, "route", "replace", str(PREFIXES), "dev", INTERFACE]
    subprocess.run(within(anchor_pid, argv), check=True)


def wiring(member: Node) -> list[list[str]]:
    """Return the commands that create the router and the private network behind it."""
    appliance = ["ip", "-n", member.name]
    router = ["ip", "-n", member.namespace]
    peer = ["peer", "name", INSIDE, "netns", member.namespace]
    forward = "echo 1 > /proc/sys/net/ipv4/ip_forward"
    return [
        ["ip", "netns", "add", member.namespace],
        ["ip", "netns", "exec", member.namespace, "sh", "-c", forward],
        ["ip", "link", "add", INTERFACE, "netns", member.name, "type", "veth", *peer],
        [*router, "address", "add", f"{member.gateway}/24", "dev", INSIDE],
        [*router, "link", "set", INSIDE, "up"],
        [*appliance, "address", "add", f"{member.private}/24", "dev", INTERFACE],
        [*appliance, "link", "set", INTERFACE, "up"],
        [*appliance, "link", "set", "lo", "up"],
        [*appliance, "route", "add", "default", "via", member.gateway],
    ]


def delegation(member: Node) -> list[list[str]]:
    """Return the commands that move the IPv6 address from the router to the appliance."""
    appliance = ["ip", "-6", "-n", member.name]
    router = ["ip", "-6", "-n", member.namespace]
    address = ipaddress.ip_interface(member.addresses[-1])
    gateway = address.network[1]
    forward = "echo 1 > /proc/sys/net/ipv6/conf/all/forwarding"
    return [
        ["ip", "netns", "exec", member.namespace, "sh", "-c", forward],
        [*router, "address", "flush", "scope", "global"],
        [*router, "address", "add", f"{gateway}/64", "dev", INSIDE, "nodad"],
        [*router, "route", "replace", "default", "dev", INTERFACE],
        [*appliance, "address", "flush", "dev", INTERFACE, "scope", "global"],
        [*appliance, "address", "add", str(address), "dev", INTERFACE, "nodad"],
        [*appliance, "route", "replace", "default", "via", str(gateway)],
    ]


def rules(member: Node) -> str:
    """Return the router's nftables rules."""
    if member.nat == Nat.ONE_TO_ONE:
        return _ONE_TO_ONE.format(outside=INTERFACE, public=member.hosts[0], private=member.private)
    translation = "masquerade fully-random" if member.nat == Nat.RANDOM else "masquerade"
    if member.nat == Nat.STICKY:  # When an address goes, Linux forgets only masqueraded flows.
        translation = f"snat to {member.hosts[0]}"
    text = _MASQUERADE + _FIREWALL if member.nat == Nat.FIREWALL else _MASQUERADE
    return text.format(outside=INTERFACE, translation=translation)
