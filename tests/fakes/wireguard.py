"""WireGuard devices in memory, with the kernel's rules; tests.fakes.net joins them."""

import base64
import functools
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from datetime import datetime
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Network

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from keel.mesh.wireguard.wg_config import peer_for
from keel.ports import WgBackend, WgDevice, WgPeer, WgPeerState
from keel.ports.wireguard import Bbr
from keel.results.errors import ProcFailed, Refused
from keel.spec.model import MIN_MTU
from keel.values.types import Endpoint, Secret, WgKey
from tests.fakes.effects import Effects


def public_of(private: Secret) -> WgKey:
    """The public key of a WireGuard private key, as `wg pubkey` gives it."""
    return _public_of(private.reveal())


@functools.cache
def _public_of(private: bytes) -> WgKey:
    key = X25519PrivateKey.from_private_bytes(private).public_key()
    return WgKey(base64.b64encode(key.public_bytes(Encoding.Raw, PublicFormat.Raw)).decode())


@dataclass
class Peer:
    """A peer inside a fake device; `endpoint` may have been learned."""

    wanted: WgPeer
    endpoint: Endpoint | None
    latest_handshake: datetime | None = None
    received: int = 0
    latest_time: datetime | None = None
    """The peer's time in its last handshake. A handshake with an earlier time is ignored."""
    only_responds: bool = False
    """The peer's own handshakes keep arriving, so this end starts none."""


@dataclass
class Device:
    name: str
    port: int
    mtu: int
    private: Secret
    backend: WgBackend
    address: IPv6Address | None = None
    prefix: IPv6Network | None = None
    relay_address: IPv4Address | None = None
    ipv4: IPv4Interface | None = None
    sends_batches: bool = False
    uses_bbr: bool = False
    peers: dict[WgKey, Peer] = field(default_factory=dict)

    @property
    def key(self) -> WgKey:
        return public_of(self.private)

    def shown(self) -> WgDevice:
        return WgDevice(
            name=self.name,
            key=self.key,
            port=self.port,
            backend=self.backend,
            mtu=self.mtu,
            addresses=() if self.address is None else (self.address,),
            peers=tuple(_shown_peer(key, peer) for key, peer in self.peers.items()),
        )


class FakeWireGuard:
    """A fake of WireGuardTools."""

    def __init__(self, effects: Effects) -> None:
        self.effects = effects
        self.devices: dict[str, Device] = {}
        self.backend = WgBackend.KERNEL
        self.refuses: set[WgKey] = set()
        """Keys for which `wg set` fails."""
        self.taken: set[str] = set()
        """Names of existing interfaces that are not WireGuard interfaces."""
        self.other_tunnels: set[str] = set()
        """Names of TUN devices of other programs, such as OpenVPN, on which `wg` fails."""
        self.unmanaged: set[str] = set()
        """Names of WireGuard interfaces that keel does not manage."""
        self.ports_taken: set[int] = set()
        self.is_supported = True
        self.has_bbr = True
        self.fragmented = 0
        self.on_ping: Callable[[IPv6Address], None] | None = None
        """The network, which carries the pings."""
        self.is_connected: Callable[[IPv6Address], bool] | None = None
        self.on_probe: Callable[[IPv4Address | IPv6Address, int], None] | None = None
        self.on_datagram: Callable[[Endpoint], None] | None = None
        self.wg0_peers: tuple[WgPeerState, ...] = ()
        """The peers of another interface, into which their allowed addresses are routed."""

    def show(self, interface: str) -> WgDevice | None:
        self._refuse_taken(interface)
        if interface in self.other_tunnels:
            raise ProcFailed(("wg", "show", interface), 1, "Operation not supported")
        device = self.devices.get(interface)
        return device.shown() if device is not None else None

    def check_support(self, interface: str) -> None:
        if not self.is_supported:
            raise Refused("no-wireguard", "cannot open /dev/net/tun", "run `modprobe wireguard`")

    def raise_interface(self, interface: str, *, port: int, mtu: int, private: Secret) -> WgDevice:
        self._refuse_taken(interface)
        self.effects.happen(f"wg raise {interface}")
        mtu = max(mtu, MIN_MTU)
        device = self.devices.get(interface)
        if port in self.ports_taken:
            raise ProcFailed(("wg", "set", interface), 1, "Address already in use")
        if device is None:
            device = Device(interface, port, mtu, private, self.backend)
            self.devices[interface] = device
        before = device.shown()
        device.port, device.mtu, device.private = port, mtu, private
        return before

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
        self.effects.happen(f"wg address {interface} {address}")
        device = self._device(interface)
        device.address, device.prefix = address, prefix
        device.relay_address = relay_address or device.relay_address
        device.ipv4 = ipv4 if relay_address else device.ipv4
        device.uses_bbr = bbr and self.has_bbr

    def bbr(self, interface: str) -> Bbr:
        if (device := self.devices.get(interface)) and device.uses_bbr:
            return Bbr.ON
        return Bbr.OFF if self.has_bbr else Bbr.MISSING

    def interfaces(self) -> tuple[str, ...]:
        return (*self.devices, *self.unmanaged)

    def peers(self, interface: str) -> tuple[WgPeerState, ...]:
        device = self.devices.get(interface)
        return device.shown().peers if device is not None else ()

    def outer_peers(
        self, interface: str, addresses: Iterable[IPv4Address | IPv6Address]
    ) -> dict[IPv4Address | IPv6Address, WgPeerState]:
        return {at: peer for at in addresses if (peer := peer_for(self.wg0_peers, at))}

    def set_endpoint(self, interface: str, key: WgKey, endpoint: Endpoint) -> None:
        peers = self._device(interface).peers
        assert key in peers, "the kernel would add a peer"
        self._refuse(key)
        self.effects.happen(f"wg endpoint {interface} {key} {endpoint}")
        peers[key].endpoint = endpoint

    def send_ping(self, address: IPv4Address | IPv6Address, port: int | None = None) -> None:
        if port is not None and self.on_probe is not None:
            self.on_probe(address, port)
        elif self.on_ping is not None and isinstance(address, IPv6Address):
            self.on_ping(address)

    def responding(self, addresses: Collection[IPv6Address]) -> frozenset[IPv6Address]:
        return frozenset(filter(self.is_connected, addresses))

    def send_datagram(self, endpoint: Endpoint) -> None:
        if self.on_datagram is not None:
            self.on_datagram(endpoint)

    def fragmented_packets(self) -> int:
        return self.fragmented

    def set_batches(self, interface: str, *, allowed: bool) -> bool:
        device = self.devices.get(interface)
        if device is None or device.backend is WgBackend.KERNEL or device.sends_batches == allowed:
            return False
        self.effects.happen(f"wg batches {interface} {allowed}")
        device.sends_batches = allowed
        return True

    def set_peer(self, interface: str, peer: WgPeer) -> None:
        device = self._device(interface)
        owners = [key for key, one in device.peers.items() if one.wanted.allowed == peer.allowed]
        assert owners in ([], [peer.key]), "the kernel would take the address from another peer"
        self._refuse(peer.key)
        self.effects.happen(f"wg peer {interface} {peer.key} {peer.allowed}")
        found = device.peers.get(peer.key)
        if found is None:
            device.peers[peer.key] = Peer(peer, peer.endpoint)
            return
        found.endpoint = peer.endpoint or found.endpoint
        found.wanted = peer

    def remove_peer(self, interface: str, key: WgKey) -> None:
        self._refuse(key)
        self.effects.happen(f"wg remove {interface} {key}")
        self._device(interface).peers.pop(key, None)

    def drop_interface(self, interface: str) -> None:
        self._refuse_taken(interface)
        self.effects.happen(f"wg drop {interface}")
        self.devices.pop(interface, None)

    def _refuse_taken(self, interface: str) -> None:
        if interface in self.taken:
            raise Refused(
                "interface-taken", f"the interface {interface} is taken", "choose another"
            )

    def _refuse(self, key: WgKey) -> None:
        if key in self.refuses:
            raise ProcFailed(["wg", "set"], 1, "Unable to modify interface: Invalid argument")

    def _device(self, interface: str) -> Device:
        found = self.devices.get(interface)
        if found is None:
            raise ProcFailed(["wg", "set", interface], 1, "No such device")
        return found


def _shown_peer(key: WgKey, peer: Peer) -> WgPeerState:
    return WgPeerState(
        key=key,
        endpoint=peer.endpoint,
        allowed=(f"{peer.wanted.allowed.compressed}/128", *map(str, peer.wanted.ipv4_networks)),
        latest_handshake=peer.latest_handshake,
        received_bytes=peer.received,
        keepalive_seconds=peer.wanted.keepalive_seconds,
        has_preshared=peer.wanted.preshared is not None,
    )
