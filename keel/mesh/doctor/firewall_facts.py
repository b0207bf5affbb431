"""The traffic that must pass this host's firewall, and what the doctor has observed. Pure."""

from collections.abc import Collection, Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address

from msgspec import Struct

from keel.mesh.doctor import nft_rules
from keel.mesh.doctor.nft_rules import Drop, Packet, Table
from keel.ports import CHANNEL_PORT
from keel.ports.etcd import CLIENT_PORT
from keel.ports.packets import Count, Flow
from keel.values.record_types import replace
from keel.values.types import Endpoint

LEGACY_PRIORITIES = (-300, -150, 0, 50)  # the tables raw, mangle, filter and security
DIRECTIONS = {"input": "incoming", "output": "outgoing"}
FULL_PERCENT = 95  # From here on, the kernel evicts connections that have not expired.


class Needs(Struct, frozen=True, kw_only=True):
    """The traffic that must pass. `versions` are the IP versions that WireGuard uses."""

    interface: str
    udp_port: int
    versions: Collection[int]
    peer_ports: Collection[int]
    tcp_ports: Sequence[int]
    loopbacks: Sequence[IPv4Address | IPv6Address]  # the local addresses of etcd's client port
    members: Mapping[str, IPv6Address]  # the other members' addresses, by name
    ipv4_members: Mapping[str, IPv4Address] = {}  # those that share this node's IPv4 range
    etcd_members: Collection[IPv6Address] = ()  # the other members that should run etcd
    is_etcd_member: bool = False
    own_addresses: Mapping[IPv4Address | IPv6Address, str | None] = {}
    """The addresses to which a peer sends, each with its interface if the rules name that."""
    named_interfaces: tuple[str, ...] = ()  # the names and wildcards in the rules
    peers: Sequence[Endpoint] = ()  # the direct endpoints of the other members

    def first_packets(self, version: int) -> list[Packet]:
        """Return an unknown peer's first packet to each of this node's addresses."""
        never = ("lo", self.interface)
        first = Packet(
            hook="input", version=version, protocol="udp", port=self.udp_port, not_interfaces=never
        )
        unnamed = (*never, *self.named_interfaces)
        return [
            replace(first, own_address=address, interface=interface, not_interfaces=unnamed)
            for address, interface in self.own_addresses.items()
            if address.version == version
        ] or [first]


class TrackedConnections(Struct, frozen=True, kw_only=True):
    """The entries in the kernel's table for connection tracking. A `limit` of 0 means none."""

    count: int = 0
    limit: int = 0

    @property
    def is_full(self) -> bool:
        """Entries expire all the time, so a full table is usually just below its limit."""
        return 0 < self.limit * FULL_PERCENT <= self.count * 100


class Firewall(Struct, frozen=True, kw_only=True):
    """The tables of other programs, and the packets that were counted."""

    tables: Sequence[Table]
    has_legacy: bool  # iptables-legacy, whose rules keel does not read
    ufw_drops_ipv6: bool
    tracked: TrackedConnections = TrackedConnections()
    counts: Mapping[Flow, Count] = {}

    @property
    def priorities(self) -> set[int]:
        own = (nft_rules.priorities(self.tables, hook) for hook in DIRECTIONS)
        return set(LEGACY_PRIORITIES if self.has_legacy else ()).union(*own)

    def drops_of(self, flow: Flow) -> list[Drop]:
        """Return the chains in which the packets were lost. Only relayed ones have no address."""
        version = flow.remote.version if flow.remote else 4
        return nft_rules.drops_at(self.tables, flow.hook, version, self.counts[flow].lost_at)

    def has_dropped(self, flow: Flow) -> bool:
        count = self.counts[flow]
        by_legacy = self.has_legacy and count.lost_at in LEGACY_PRIORITIES
        return count.is_dropped and (by_legacy or bool(self.drops_of(flow)))

    def counts_of(self, kind: Flow) -> dict[Flow, Count]:
        """A `kind` without a remote address includes the flows of all remote addresses."""
        counts = self.counts.items()
        return {flow: n for flow, n in counts if kind in (flow, replace(flow, remote=None))}

    def has_passed(self, kind: Flow) -> bool:
        return any(count.passed for count in self.counts_of(kind).values())


def ipv4_flow(hook: str, interface: str, member: IPv4Address) -> Flow:
    """Every firewall admits the channel's port. That port has no IPv4, so the reply is a reset."""
    return replace(tcp_kind(hook, CHANNEL_PORT, interface, is_reply=hook == "input"), remote=member)


def ipv4_flows(needs: Needs, hook: str) -> list[Flow]:
    return [ipv4_flow(hook, needs.interface, address) for address in needs.ipv4_members.values()]


def udp_kind(needs: Needs, hook: str, interface: str | None) -> Flow:
    port = needs.udp_port
    is_output = hook == "output"
    return Flow(hook=hook, protocol="udp", port=port, is_source_port=is_output, interface=interface)


def tcp_kind(hook: str, port: int, interface: str, *, is_reply: bool = False) -> Flow:
    return Flow(hook=hook, protocol="tcp", port=port, is_source_port=is_reply, interface=interface)


def loopback_flow(hook: str, address: IPv4Address | IPv6Address, *, is_reply: bool = False) -> Flow:
    return replace(tcp_kind(hook, CLIENT_PORT, "lo", is_reply=is_reply), remote=address)
