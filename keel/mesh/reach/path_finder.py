"""Checks the peers every few seconds, and searches a path to each member that has no direct one.

The path finder runs in the channel's process, because a timer's pass would be too slow and too
expensive. keel.mesh.reach.path_policy makes the decisions.

Invariants:
* (F1) The path finder changes nothing but the source port (keel.mesh.reach.spare_port), the batches
  (keel.mesh.reach.batches) and the endpoints of existing peers, if necessary by renewing a peer. It
  holds the lock and reads the peers again before it changes one, because `wg set` would add a peer
  that was just removed.
* A removed or blocked member has no peer. So it is neither chosen as a relay, nor can it use this
  node as one.
* While all paths are direct, a check runs one program and reads nothing from the disk. The batches
  need a second program once a minute, and after fragments.
"""

import contextlib
from collections.abc import Iterator, Mapping
from ipaddress import IPv6Address, IPv6Network, ip_interface

from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import address_book, path_policy, peer_renewal, relay_addresses
from keel.mesh.reach.batches import Batches
from keel.mesh.reach.current_paths import Findings
from keel.mesh.reach.endpoints import direct_endpoints
from keel.mesh.reach.path_policy import Attempt, Candidates, Track
from keel.mesh.reach.spare_port import SparePort
from keel.ports import Host, WgBackend, WgDevice, WgPeerState
from keel.results.errors import LockHeld
from keel.values.record_types import replace
from keel.values.types import Endpoint, WgKey

LOCK_WAIT_SECONDS = 0.9  # A longer wait would be logged. The next check tries again.


class PathFinder:
    """It remembers a Track for each peer, which a restart rebuilds within two checks."""

    def __init__(self, host: Host, interface: str, prefix: IPv6Network) -> None:
        self._host = host
        self._interface = interface
        self._prefix = prefix
        self._tracks: dict[WgKey, Track] = {}
        self._findings: Findings | None = None
        self._spare_port = SparePort(host)
        self._batches = Batches(host, interface)

    def check(self) -> None:
        """Run one check. Call this method every path_policy.CHECK_SECONDS."""
        now = self._host.clock.now()
        peers = dict(self._peers_in_mesh())
        self._tracks = {
            peer.key: path_policy.observe(self._tracks.get(peer.key), peer, now)
            for peer in peers.values()
        }
        self._test_doubtful(peers)
        self._publish()
        self._spare_port.count_check()
        if any(track.needs_search for track in self._tracks.values()):
            with contextlib.suppress(LockHeld), self._locked():
                self._try_paths()
        # Keepalives are not enough, because a peer that receives packets sends no keepalive.
        for address, peer in peers.items():
            if self._tracks[peer.key].quiet_checks:
                self._host.wireguard.send_ping(address)
        self._batches.check(uses_relay=any(track.is_relayed for track in self._tracks.values()))

    def _peers_in_mesh(self) -> Iterator[tuple[IPv6Address, WgPeerState]]:
        """Yield the peers with their mesh addresses, except the temporary peers of invites."""
        for peer in self._host.wireguard.peers(self._interface):
            for address in (ip_interface(allowed).ip for allowed in peer.allowed):
                is_in_mesh = isinstance(address, IPv6Address) and address in self._prefix
                if is_in_mesh and not peer.has_preshared:
                    yield IPv6Address(address), peer

    def _test_doubtful(self, peers: Mapping[IPv6Address, WgPeerState]) -> None:
        doubtful = {
            at: peer.key for at, peer in peers.items() if self._tracks[peer.key].is_doubtful
        }
        responding = self._host.wireguard.responding(doubtful) if doubtful else ()
        for address, key in doubtful.items():
            self._tracks[key] = path_policy.after_test(
                self._tracks[key], has_responded=address in responding
            )

    def _locked(self) -> contextlib.AbstractContextManager[None]:
        lock = self._host.paths.lock
        return self._host.locks.hold(lock, what="the mesh state", wait_seconds=LOCK_WAIT_SECONDS)

    def _publish(self) -> None:
        """Write the findings for the status if they have changed, and log changes of relays."""
        silent: dict[str, int] = {}
        relayed: dict[str, Endpoint] = {}
        for key, track in self._tracks.items():
            if track.is_silent:
                silent[key] = track.received_bytes
            elif track.is_relayed and track.heard_at:
                relayed[key] = track.heard_at
        one_way = tuple(key for key, track in self._tracks.items() if track.is_one_way)
        findings = Findings(silent=silent, relayed=relayed, one_way=one_way)
        if findings == self._findings:
            return
        store.save_optional(self._host, self._host.paths.path_findings, findings)
        before = self._findings or Findings()
        self._findings = findings
        if findings.relayed != before.relayed:
            self._log_changes(before.relayed, findings.relayed)

    def _log_changes(self, before: Mapping[str, Endpoint], after: Mapping[str, Endpoint]) -> None:
        node = store.require(self._host)
        for member, track in self._tracked_members(node).items():
            endpoint = after.get(member.claimed)
            if endpoint == before.get(member.claimed) or not track.has_path:
                continue
            relay = endpoint and relay_addresses.relay_of(node.roster, endpoint)
            path = f"through {node.name_of(relay)}" if relay else "directly"
            self._host.console.say(f"Reaching {member.display} {path}.")

    def _tracked_members(self, node: Node) -> Mapping[Member, Track]:
        return {
            member: self._tracks[member.wireguard]
            for member in store.others(node)
            if member.wireguard in self._tracks
        }

    def _try_paths(self) -> None:
        """The caller holds the lock (F1)."""
        host = self._host
        device = host.wireguard.show(self._interface)
        if device is None:
            return
        node = store.require(host)
        tracks = self._tracked_members(node)
        peers = {peer.key: peer for peer in device.peers}
        for member, candidates in _candidates(host, node, device, tracks):
            track = tracks[member]
            peer = peers.get(member.claimed)
            if peer is None or _has_news(track, peer):
                continue
            if attempt := path_policy.next_attempt(track, peer, candidates, host.clock.now()):
                self._try(attempt, member, peer, is_silent=track.is_silent)
        self._spare_port.try_if_due(node, tracks, device.port)

    def _try(self, attempt: Attempt, member: Member, peer: WgPeerState, *, is_silent: bool) -> None:
        wireguard = self._host.wireguard
        if attempt.renews:
            peer_renewal.renew(self._host, self._interface, member, peer, attempt.endpoint)
            # The new peer counts from zero, and could reach the old count by the next check.
            self._tracks[peer.key] = replace(self._tracks[peer.key], received_bytes=0)
            return
        for endpoint in attempt.probes:
            wireguard.set_endpoint(self._interface, peer.key, endpoint)
            wireguard.send_ping(member.address)
            # On a fast link the answer may have arrived already. A relayed peer always gets its
            # relay back, because its packets arrive whether the probe has worked or not.
            if is_silent and self._has_received_since(peer):
                return
        if attempt.probes or attempt.endpoint != peer.endpoint:
            wireguard.set_endpoint(self._interface, peer.key, attempt.endpoint)

    def _has_received_since(self, before: WgPeerState) -> bool:
        return any(
            peer.key == before.key and peer.received_bytes != before.received_bytes
            for peer in self._host.wireguard.peers(self._interface)
        )


def _has_news(track: Track, peer: WgPeerState) -> bool:
    """Whether a packet has changed the peer's path since the check began."""
    if track.is_silent:
        return peer.received_bytes != track.received_bytes
    if track.is_one_way:
        return peer.latest_handshake not in (None, track.handshake)
    return peer.endpoint != track.heard_at


def _candidates(
    host: Host, node: Node, device: WgDevice, tracks: Mapping[Member, Track]
) -> Iterator[tuple[Member, Candidates]]:
    """Yield each member that is not heard directly, with the endpoints that may lead to it."""
    book = address_book.load(host)
    endpoints = direct_endpoints(host, node)
    numbers = relay_addresses.numbers(node.roster)
    heard = [member for member, track in tracks.items() if track.is_direct]
    relays = [member.key for member in heard]
    for member in tracks:
        if member in heard:
            continue
        known = book.of(member.key)
        direct = endpoints[member.key]
        if device.backend is WgBackend.USERSPACE:
            # Some versions of wireguard-go lose packets while their peers use both IP versions.
            # Seen in 0.0.20231211: https://github.com/WireGuard/wireguard-go/pull/135
            direct = path_policy.in_used_versions(direct, tracks.values())
        # A member that has reported hearing the member directly is the most promising relay.
        ranked = sorted(relays, key=lambda relay: (relay not in known.seen, numbers[relay]))
        addresses = (relay_addresses.through(numbers[key], numbers[member.key]) for key in ranked)
        # The receiver's firewall rules replace the port with the receiver's own port.
        relayed = tuple(Endpoint(host=address, port=device.port) for address in addresses)
        yield (
            member,
            Candidates(
                direct=direct,
                relayed=relayed,
                seen=tuple(each for each in direct if each in known.seen.values()),
                manual=known.manual,
            ),
        )
