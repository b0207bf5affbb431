"""WireGuard interfaces and their peers."""

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Network
from typing import Protocol

from msgspec import Struct

from keel.values.types import Endpoint, Secret, WgKey


class WgBackend(StrEnum):
    KERNEL = "kernel"
    USERSPACE = "wireguard-go"


class Bbr(StrEnum):
    """Whether new TCP connections into the mesh use the congestion control BBR."""

    ON = "on"
    OFF = "off"
    MISSING = "missing"  # off, and the kernel has not loaded the algorithm


class WgPeer(Struct, frozen=True, kw_only=True):
    key: WgKey
    allowed: IPv6Address
    ipv4_networks: tuple[IPv4Network, ...] = ()  # also allowed: relay networks and IPv4 address
    endpoint: Endpoint | None = None
    keepalive_seconds: int = 10
    preshared: Secret | None = None


class WgPeerState(Struct, frozen=True, kw_only=True):
    """A peer as `wg show NAME dump` reports it."""

    key: WgKey
    endpoint: Endpoint | None
    allowed: tuple[str, ...]
    latest_handshake: datetime | None
    received_bytes: int
    keepalive_seconds: int
    has_preshared: bool


class WgDevice(Struct, frozen=True, kw_only=True):
    """An interface with its peers. All keys are public keys."""

    name: str
    key: WgKey | None
    port: int
    backend: WgBackend
    mtu: int
    addresses: tuple[IPv6Address, ...]
    peers: tuple[WgPeerState, ...]


class WireGuard(Protocol):
    """An interface of the same name that does not belong to WireGuard is never changed."""

    def show(self, interface: str) -> WgDevice | None:
        """The interface, or None if it does not exist."""

    def check_support(self, interface: str) -> None:
        """Raise Refused if this machine can run neither the kernel's WireGuard nor wireguard-go.

        Only for the operator's commands, because the sandbox of keel's units hides the devices.
        """

    def raise_interface(self, interface: str, *, port: int, mtu: int, private: Secret) -> WgDevice:
        """Create or update the interface and bring it up. Returns its state before the update."""

    def set_address(
        self,
        interface: str,
        address: IPv6Address,
        prefix: IPv6Network,
        relay_address: IPv4Address | None = None,
        ipv4: IPv4Interface | None = None,
        *,
        bbr: bool = False,
    ) -> None:
        """Make this the interface's only overlay address, and route the prefix to the interface.

        With `relay_address`, do the same for that address and the relay network, and for `ipv4`
        and its network. Any other IPv4 address without a route of its own is then removed. With
        `bbr`, the routes select that congestion control if the kernel has it or can load it.
        """

    def bbr(self, interface: str) -> Bbr:
        """What the interface's routes select."""

    def interfaces(self) -> tuple[str, ...]:
        """The names of all WireGuard interfaces, including those that keel does not manage."""

    def peers(self, interface: str) -> tuple[WgPeerState, ...]:
        """The peers, or nothing if the interface does not exist. This is cheaper than `show`."""

    def outer_peers(
        self, interface: str, addresses: Iterable[IPv4Address | IPv6Address]
    ) -> Mapping[IPv4Address | IPv6Address, WgPeerState]:
        """For each address that is routed into another WireGuard interface, that one's peer."""

    def set_endpoint(self, interface: str, key: WgKey, endpoint: Endpoint) -> None:
        """Change only a peer's endpoint. If the peer does not exist, WireGuard adds it."""

    def send_ping(self, address: IPv4Address | IPv6Address, port: int | None = None) -> None:
        """Send one packet to which the member at this overlay address responds. Does not wait.

        The packet goes to this TCP port, or else to the channel.
        """

    def responding(self, addresses: Collection[IPv6Address]) -> frozenset[IPv6Address]:
        """The overlay addresses whose kernels respond to a ping within a few seconds."""

    def send_datagram(self, endpoint: Endpoint) -> None:
        """Send one UDP packet that WireGuard ignores. Does not wait."""

    def fragmented_packets(self) -> int:
        """How many packets of any program the kernel has fragmented since the boot."""

    def set_batches(self, interface: str, *, allowed: bool) -> bool:
        """Allow or stop wireguard-go's batches of packets. Returns whether that was a change.

        Does nothing to the kernel's WireGuard, or if the interface does not exist.
        """

    def set_peer(self, interface: str, peer: WgPeer) -> None:
        """Add or change a peer. A peer without an endpoint keeps its current endpoint."""

    def remove_peer(self, interface: str, key: WgKey) -> None: ...

    def drop_interface(self, interface: str) -> None: ...
