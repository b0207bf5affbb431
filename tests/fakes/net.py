"""A network of fake nodes that follows WireGuard's rules.

A request reaches the node that has the address only if cryptokey routing allows it. Each side must
have the other's key as a peer, with the other's address allowed. The preshared keys must be equal,
one side must know the other's endpoint, and the link must not be cut. The temporary peers of
invites follow the same rules. The handler gets the source address that WireGuard has verified.

An endpoint works if the receiver's NAT router lets the packet in. A relayed endpoint works if the
sender and the receiver both have a direct path to the relay. Nothing searches for paths unless a
test runs the path finders (World.find_paths).
"""

import errno
import json
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Literal

from keel.mesh.membership import dsse
from keel.ports import Meanwhile
from keel.results.errors import PeerError
from keel.values.record_types import replace
from keel.values.types import RELAY_NETWORK, Endpoint
from tests.fakes import firewall
from tests.fakes.clock import VirtualClock
from tests.fakes.effects import Crash
from tests.fakes.host import FakeNode, Nat
from tests.fakes.wireguard import Device, Peer

CONNECT_SECONDS = 10.0
KEEPALIVE_SECONDS = 10.0
KEEPALIVE_BYTES = 32
HANDSHAKE_BYTES = 148
PING_BYTES = 80
RESPONSE_SECONDS = 0.05
SMALL_BYTES = 1100
"""The largest message on a path that carries small packets only."""

CARRIED: Counter[str] = Counter()
"""The requests carried in this process, by outcome: a measure of cost that load does not affect."""


@dataclass
class Loss:
    """Drops `count` matching requests or responses, after the first `skip`. None matches
    everything."""

    what: Literal["request", "reply"]
    source: str | None = None
    target: str | None = None
    path: str | None = None
    count: int = 1
    skip: int = 0

    def takes(self, what: str, source: str, target: str, path: str) -> bool:
        if self.count <= 0 or what != self.what:
            return False
        if not all(
            mine in (None, its)
            for mine, its in ((self.source, source), (self.target, target), (self.path, path))
        ):
            return False
        if self.skip > 0:
            self.skip -= 1
            return False
        self.count -= 1
        return True


@dataclass(frozen=True, kw_only=True)  # no slots: copies of worlds hold many, see arranged
class Exchange:
    """The outcome of one request: `answered`, or the reason for the failure."""

    source: str
    target: str
    path: str
    outcome: str


@dataclass
class _Session:
    """Both ends of a working WireGuard session."""

    near: FakeNode
    near_device: Device
    near_peer: Peer
    far: FakeNode
    far_device: Device
    far_peer: Peer

    def reversed(self) -> "_Session":
        return _Session(
            self.far, self.far_device, self.far_peer, self.near, self.near_device, self.near_peer
        )


class FakeNet:
    """Creates the nodes and carries their requests."""

    def __init__(self, scratch: Path) -> None:
        self.scratch = scratch
        self.clock = VirtualClock()
        self.nodes: dict[str, FakeNode] = {}
        self.unanswered: set[tuple[str, str]] = set()
        """Each entry is a node, and a kind of message that the node does not know."""
        self.losses: list[Loss] = []
        self.duplicates: set[str] = set()
        """Paths whose next request is delivered twice; the first answer counts."""
        self.one_way_seconds: dict[tuple[str, str], float] = {}
        self.default_one_way_seconds = 0.0
        self.shut: set[str] = set()
        """Nodes whose firewall drops the traffic that arrives through WireGuard."""
        self.closed: set[str] = set()
        """Nodes whose kernel refuses connections to the channel."""
        self.exchanges: list[Exchange] = []
        self.healed_at = 0.0
        self._cuts: set[frozenset[str]] = set()
        self._one_ways: set[tuple[str, str]] = set()
        self._dead_ends: dict[tuple[str, str], Endpoint] = {}
        self._narrow: set[frozenset[str]] = set()
        self.clock.every(KEEPALIVE_SECONDS, self._keepalives)

    def node(self, name: str, *, behind_nat: bool = False, nat: Nat | None = None) -> FakeNode:
        """Add a node to the underlay. A node behind a NAT has a private address. `behind_nat`
        stands for an open router."""
        number = len(self.nodes) + 1
        outside = IPv4Address(f"203.0.113.{number}")
        node = FakeNode(
            name,
            self.scratch / name,
            clock=self.clock,
            seed=f"0/{name}",
            outside=outside,
            inside=IPv4Address(f"192.168.0.{number}") if behind_nat or nat else outside,
        )
        node.nat = nat or "open"
        if nat == "firewall":
            node.outside = node.inside = IPv6Address(f"2001:db8:{number}::2")
            node.machine.hosts = (Endpoint(host=node.inside, port=1), *node.machine.hosts)
        node.wireguard.on_ping = partial(self._send_ping, node)
        node.wireguard.is_connected = partial(self.connected, node)
        node.wireguard.on_probe = partial(self._send_probe, node)
        node.wireguard.on_datagram = partial(self._send_datagram, node)
        node.connect(FakeChannel(self, node))
        self.nodes[name] = node
        return node

    # network faults

    def cut(self, one: str, other: str) -> None:
        """Drop all packets between two nodes until `heal`."""
        self._cuts.add(frozenset((one, other)))

    def one_way(self, source: str, target: str) -> None:
        """Pass packets only from `source` to `target` until `heal`, so that no handshake
        completes."""
        self.cut(source, target)
        self._one_ways.add((source, target))

    def dead_end(self, source: str, target: str, seen_at: Endpoint) -> None:
        """The packets of `source` arrive from an endpoint to which `target` has lost its route.

        The target's router has forgotten all other paths, so only the target can start a session.
        """
        self._dead_ends[source, target] = seen_at
        self.nodes[target].nat_ports.clear()
        self._keepalives()

    def narrow(self, one: str, other: str) -> None:
        """Silently drop large packets between two nodes until healed."""
        self._narrow.add(frozenset((one, other)))

    def partition(self, *groups: Collection[str]) -> None:
        """Cut every pair of nodes that are not in one group; unnamed nodes are left alone."""
        for at, group in enumerate(groups):
            for others in groups[at + 1 :]:
                for one in group:
                    for other in others:
                        self.cut(one, other)

    def heal(self) -> None:
        self._cuts.clear()
        self._one_ways.clear()
        self._narrow.clear()
        self.healed_at = self.clock.monotonic()

    def lose(
        self,
        what: Literal["request", "reply"],
        *,
        source: str | None = None,
        target: str | None = None,
        path: str | None = None,
        count: int = 1,
        skip: int = 0,
    ) -> None:
        self.losses.append(Loss(what, source, target, path, count, skip))

    def delay(self, one: str, other: str, one_way_seconds: float) -> None:
        self.one_way_seconds[one, other] = self.one_way_seconds[other, one] = one_way_seconds

    def round_trip_seconds(self, near: FakeNode, far: FakeNode) -> float:
        return 2 * self.one_way_seconds.get((near.name, far.name), self.default_one_way_seconds)

    def is_cut(self, one: str, other: str) -> bool:
        return frozenset((one, other)) in self._cuts

    # delivery

    def owner_of(self, address: IPv6Address) -> FakeNode | None:
        """Return the running node that has this overlay address."""
        for node in self.nodes.values():
            if node.alive and any(
                each.address == address for each in node.wireguard.devices.values()
            ):
                return node
        return None

    def connected(self, source: FakeNode, address: IPv6Address) -> bool:
        """Whether a packet from `source` would reach `address` and an answer come back."""
        if any(each.address == address for each in source.wireguard.devices.values()):
            return True
        return self._session(source, address) is not None

    def send(
        self, source: FakeNode, address: IPv6Address, path: str, body: bytes
    ) -> tuple[bytes | PeerError, float]:
        """Send one request. Return the result and its duration, without advancing the clock."""
        own = [each for each in source.wireguard.devices.values() if each.address == address]
        if own:
            return source.serve(path, address, body), 0.0
        session = self._session(source, address)
        if session is None:
            target = self.owner_of(address)
            self._record(source.name, target.name if target else str(address), path, "unreachable")
            return _failed(address, "unreachable", "no answer", shut=True), CONNECT_SECONDS
        return self._exchange(session, address, path, body)

    def _exchange(
        self, session: _Session, address: IPv6Address, path: str, body: bytes
    ) -> tuple[bytes | PeerError, float]:
        near, far = session.near, session.far
        back = self.round_trip_seconds(near, far)
        if far.effects.dead:
            self._record(near.name, far.name, path, "unreachable")
            return _failed(address, "unreachable", "no answer", shut=True), CONNECT_SECONDS
        if far.name in self.closed:
            self._learn(session)
            self._record(near.name, far.name, path, "refused")
            refused = partial(PeerError, error_number=errno.ECONNREFUSED)
            return refused(str(address), "unreachable", "connection refused"), back
        if far.name in self.shut:
            self._learn(session)
            self._record(near.name, far.name, path, "shut")
            return _failed(address, "unreachable", "no answer", shut=True), CONNECT_SECONDS
        if self._lost("request", near.name, far.name, path) or self._too_large(near, far, body):
            self._record(near.name, far.name, path, "request lost")
            return _failed(address, "timeout", "no answer in time"), CONNECT_SECONDS
        self._learn(session)
        if self.unanswered and (far.name, _kind_of(body)) in self.unanswered:
            self._record(near.name, far.name, path, "refused")
            return _failed(address, "status", "unknown kind"), back
        source = session.near_device.address
        assert source is not None
        try:
            answer = far.serve(path, source, body)
            if path in self.duplicates:
                self.duplicates.discard(path)
                far.serve(path, source, body)
        except Crash:
            self._record(near.name, far.name, path, "receiver died")
            return _failed(address, "timeout", "no answer in time"), CONNECT_SECONDS
        if self._lost("reply", near.name, far.name, path) or self._too_large(near, far, answer):
            self._record(near.name, far.name, path, "answer lost")
            return _failed(address, "timeout", "no answer in time"), CONNECT_SECONDS
        if self._session(near, address) is None:
            self._record(near.name, far.name, path, "answer cannot return")
            return _failed(address, "timeout", "no answer in time"), CONNECT_SECONDS
        self._record(near.name, far.name, path, "answered")
        return answer, back

    def _too_large(self, near: FakeNode, far: FakeNode, message: bytes) -> bool:
        narrow = frozenset((near.name, far.name)) in self._narrow
        return narrow and len(message) > SMALL_BYTES

    def _lost(self, what: str, source: str, target: str, path: str) -> bool:
        return any(loss.takes(what, source, target, path) for loss in self.losses)

    def _record(self, source: str, target: str, path: str, outcome: str) -> None:
        CARRIED[outcome] += 1
        self.exchanges.append(Exchange(source=source, target=target, path=path, outcome=outcome))

    def _session(self, near: FakeNode, address: IPv6Address) -> _Session | None:
        for device in near.wireguard.devices.values():
            for peer in device.peers.values():
                if peer.wanted.allowed == address:
                    return self._far_end(near, device, peer)
        return None

    def _far_end(self, near: FakeNode, device: Device, peer: Peer) -> _Session | None:
        """Return the session if one of its two sides can start a handshake."""
        for session in self._pairings(near, device, peer):
            if self._begins(session) or self._begins(session.reversed()):
                return session
        return None

    def _pairings(self, near: FakeNode, device: Device, peer: Peer) -> Iterator[_Session]:
        """Yield the running nodes whose configuration matches the peer's, whatever the paths."""
        for far in self.nodes.values():
            if not far.alive or not near.alive or far is near:
                continue
            for far_device in far.wireguard.devices.values():
                if far_device.key != peer.wanted.key:
                    continue
                far_peer = far_device.peers.get(device.key)
                if far_peer is None:
                    continue
                session = _Session(near, device, peer, far, far_device, far_peer)
                if _agrees(session):
                    yield session

    def _begins(self, session: _Session) -> Endpoint | None:
        """Send a handshake from the near end. Return its source if the far end accepts it."""
        endpoint = session.near_peer.endpoint
        latest = session.far_peer.latest_time
        if session.near_peer.only_responds:
            return None
        if endpoint is None or (latest is not None and session.near.clock.now() < latest):
            return None
        if endpoint.host in RELAY_NETWORK:
            return self._relay(session, IPv4Address(endpoint.host))
        source = session.near.source_towards(endpoint, session.near_device.port)
        if self.is_cut(session.near.name, session.far.name):
            return None
        return source if session.far.accepts(endpoint, source, session.far_device.port) else None

    def _relay(self, session: _Session, destination: IPv4Address) -> Endpoint | None:
        """Follow a packet through the allowed addresses and the relay's rule to the far end."""
        sender = session.near_device.relay_address
        first = self._direct_hop(session.near, session.near_device, sender, destination)
        if first is None or sender is None or not first.far.is_relay:
            return None
        assert first.far_device.relay_address is not None
        relay_bits = (int(first.far_device.relay_address) & 0xFFF) << 12
        if int(destination) & 0xFFF000 != relay_bits:
            return None
        source = IPv4Address(int(sender) | relay_bits)
        receiver = IPv4Address(int(destination) & ~0xFFF000)
        second = self._direct_hop(first.far, first.far_device, source, receiver)
        if second is None or second.far is not session.far:
            return None
        is_delivered = session.far_device.relay_address == receiver
        return Endpoint(host=source, port=session.near_device.port) if is_delivered else None

    def _direct_hop(
        self, node: FakeNode, device: Device, source: IPv4Address | None, destination: IPv4Address
    ) -> _Session | None:
        """Return the session that carries an IPv4 packet without a further relay."""
        for peer in device.peers.values():
            is_direct = peer.endpoint is not None and peer.endpoint.host not in RELAY_NETWORK
            if is_direct and _allows(peer, destination):
                for hop in self._pairings(node, device, peer):
                    if self._begins(hop) and _allows(hop.far_peer, source):
                        return hop
        return None

    def _roam(self, session: _Session) -> None:
        """The side that a handshake reaches takes the handshake's source as its endpoint."""
        for direction in (session, session.reversed()):
            if source := self._begins(direction):
                direction.far_peer.endpoint = source
                self._begins(direction.reversed())  # the response passes the NAT router
                return

    def _send_ping(self, near: FakeNode, address: IPv6Address, *, respond: bool = True) -> None:
        """Unlike a request, a ping takes only the sender's endpoint. The response comes a
        moment later."""
        for device in near.wireguard.devices.values():
            for peer in device.peers.values():
                if peer.wanted.allowed != address:
                    continue
                for session in self._pairings(near, device, peer):
                    if source := self._begins(session):
                        session.far_peer.endpoint = source
                        session.far_peer.received += PING_BYTES
                        session.far_peer.latest_handshake = session.far.clock.now()
                        if respond and device.address is not None:
                            response = partial(
                                self._send_ping, session.far, device.address, respond=False
                            )
                            self.clock.after(RESPONSE_SECONDS, response)

    def _send_probe(self, near: FakeNode, address: IPv4Address | IPv6Address, port: int) -> None:
        """The first packet of a connection and its reply pass the firewalls of both ends."""
        if address.is_loopback:
            firewall.carry(firewall.on_loopback(near, address, port))
        elif isinstance(address, IPv4Address):
            for device in near.wireguard.devices.values():
                for peer in device.peers.values():
                    if _allows(peer, address) and (session := self._far_end(near, device, peer)):
                        firewall.carry(_ipv4_crossings(session, port))
        elif session := self._session(near, address):
            firewall.carry(_crossings(session, port))

    def _send_datagram(self, near: FakeNode, endpoint: Endpoint) -> None:
        """A relay returns a packet that a node has addressed to itself."""
        for device in near.wireguard.devices.values():
            hop = self._direct_hop(near, device, device.relay_address, IPv4Address(endpoint.host))
            if hop is not None and hop.far.is_relay:
                arrival = firewall.udp("input", device, endpoint)
                near.machine.passes(replace(arrival, remote=endpoint.host))

    def _learn(self, session: _Session) -> None:
        """Update endpoints, counters and handshake times after packets went both ways."""
        self._roam(session)
        ends = (
            (session.near, session.near_peer, session.far),
            (session.far, session.far_peer, session.near),
        )
        for node, peer, other in ends:  # each side records the time by its own clock
            said = other.clock.now()
            peer.latest_time = max(peer.latest_time or said, said)
            peer.latest_handshake = node.clock.now()
            peer.received += 200

    def _keepalives(self) -> None:
        for node in self.nodes.values():
            for device in node.wireguard.devices.values():
                for peer in device.peers.values():
                    if peer.wanted.keepalive_seconds:
                        self._arrives(node, device, peer)
                    session = self._far_end(node, device, peer)
                    if session is not None and peer.wanted.keepalive_seconds:
                        session.far_peer.received += KEEPALIVE_BYTES
                        peer.latest_handshake = node.clock.now()
                        self._roam(session)

    def _arrives(self, node: FakeNode, device: Device, peer: Peer) -> None:
        """Deliver handshakes over one-way paths."""
        for source, target in self._one_ways:
            far = self.nodes[target]
            for far_device in far.wireguard.devices.values() if source == node.name else ():
                found = far_device.peers.get(device.key)
                if found is not None and far_device.key == peer.wanted.key:
                    found.received += HANDSHAKE_BYTES
        for session in self._pairings(node, device, peer) if self._dead_ends else ():
            seen_at = self._dead_ends.get((node.name, session.far.name))
            if seen_at and not self._begins(session):
                session.far_peer.received += HANDSHAKE_BYTES
                session.far_peer.endpoint = seen_at
                session.far_peer.only_responds = True


class FakeChannel:
    """The Channel of one node. Sending a request and receiving its response are separate effects,
    so a node can crash after the receiver has acted."""

    def __init__(self, net: FakeNet, node: FakeNode) -> None:
        self._net = net
        self._node = node

    def post(
        self, address: IPv6Address, path: str, body: bytes, *, timeout_seconds: float
    ) -> bytes:
        self._node.effects.happen(f"post {address} {path}")
        result, seconds = self._net.send(self._node, address, path, body)
        self._node.effects.happen(f"answer {address} {path}")
        self._net.clock.sleep(min(seconds, timeout_seconds))
        if isinstance(result, PeerError):
            raise result
        if seconds > timeout_seconds:
            raise _failed(address, "timeout", "no answer in time")
        return result

    def round_trip_seconds(self, address: IPv6Address) -> float | None:
        far = self._net.owner_of(address)
        return self._net.round_trip_seconds(self._node, far) if far else None

    def close(self) -> None:
        """Nothing is kept open here."""

    def post_all(
        self,
        requests: Mapping[IPv6Address, bytes],
        path: str,
        *,
        timeout_seconds: float,
        meanwhile: Meanwhile | None = None,
    ) -> Mapping[IPv6Address, bytes | PeerError]:
        results: dict[IPv6Address, bytes | PeerError] = {}
        sent: dict[IPv6Address, tuple[bytes | PeerError, float]] = {}
        longest = 0.0
        for address, body in requests.items():
            self._node.effects.happen(f"post {address} {path}")
            sent[address] = self._net.send(self._node, address, path, body)
        started = self._net.clock.monotonic()
        if meanwhile is not None:
            meanwhile()
        overlap = self._net.clock.monotonic() - started
        for address, (result, seconds) in sent.items():
            self._node.effects.happen(f"answer {address} {path}")
            longest = max(longest, min(seconds, timeout_seconds))
            late = seconds > timeout_seconds and not isinstance(result, PeerError)
            results[address] = _failed(address, "timeout", "too late") if late else result
        self._net.clock.sleep(max(0.0, longest - overlap))
        return results


def _kind_of(request: bytes) -> str:
    return str(json.loads(dsse.decode(request, max_bytes=len(request)).payload).get("kind"))


def _failed(address: IPv6Address, reason: str, text: str, *, shut: bool = False) -> PeerError:
    return PeerError(str(address), reason, text, shut=shut)


def _crossings(session: _Session, port: int) -> Iterator[firewall.Crossing]:
    for way, reply in ((session, False), (session.reversed(), True)):
        near, far = way.near_device, way.far_device
        yield way.near, firewall.tcp("output", port, near.name, far.address, reply=reply)
        yield way.near, firewall.udp("output", near, way.near_peer.endpoint)
        yield way.far, firewall.udp("input", far, way.far_peer.endpoint)
        yield way.far, firewall.tcp("input", port, far.name, near.address, reply=reply)


def _ipv4_crossings(session: _Session, port: int) -> Iterator[firewall.Crossing]:
    for way, reply in ((session, False), (session.reversed(), True)):
        near, far = way.near_device, way.far_device
        if near.ipv4 is None or far.ipv4 is None or not _allows(way.far_peer, near.ipv4.ip):
            return
        yield way.near, firewall.tcp("output", port, near.name, far.ipv4.ip, reply=reply)
        yield way.far, firewall.tcp("input", port, far.name, near.ipv4.ip, reply=reply)


def _agrees(session: _Session) -> bool:
    """Whether the allowed addresses and the preshared keys match."""
    near, far = session.near_device, session.far_device
    if near.address is None or session.far_peer.wanted.allowed != near.address:
        return False
    if session.near_peer.wanted.allowed != far.address:
        return False
    return session.near_peer.wanted.preshared == session.far_peer.wanted.preshared


def _allows(peer: Peer, address: IPv4Address | None) -> bool:
    return address is not None and any(address in each for each in peer.wanted.ipv4_networks)
