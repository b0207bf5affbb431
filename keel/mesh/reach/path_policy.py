"""Decides which endpoint to try for a peer, from the peer's counter of received bytes. Pure.

WireGuard sends to the source of a peer's last valid packet. So one packet over a working path moves
both ends to that path, and the two members have nothing to negotiate.

A *probe* sets an endpoint, sends one ping, and restores the previous endpoint. The probes of
two members open their NAT routers for each other. A probe needs a session. Without a session,
an endpoint has to stay set until WireGuard's next attempt at a handshake.

Received bytes prove only one direction, because failed handshakes count too. A completed handshake
proves both, and WireGuard repeats it every two minutes. A peer is *one-way* if its packets keep
arriving although its session has expired.

An earlier sign comes from the peer itself, which repeats a handshake every five seconds once it has
heard nothing for 15 seconds. Such a peer is *doubtful*, and is one-way if it also fails a test.

Invariants:
* (P1) The endpoint of a peer that is heard directly is never changed, unless the peer is one-way.
  So no report of another member can break a working direct path.
* (P2) A silent peer keeps its last working endpoint while it has a session. If no relay is
  available, it keeps that endpoint for three minutes. So a repaired link works again immediately.
* A relayed peer keeps its relay between probes.
* Only a one-way peer is renewed. So no working session is ended. The age of a session is counted in
  checks for this purpose, because the clock may be set.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta

from msgspec import Struct

from keel.mesh.reach.relay_addresses import is_relayed
from keel.ports import WgPeerState
from keel.values.record_types import replace
from keel.values.types import Endpoint

CHECK_SECONDS = 5.5
"""Longer than the 5 to 5.3 s between two of WireGuard's attempts at a handshake."""
SILENT_CHECKS = 4
"""A quiet peer gets a ping at every check. So three pings or responses must be lost in a row."""
NEW_PEER_CHECKS = 2  # The first endpoint of a new peer gets at least two attempts at a handshake.
HOLD_SECONDS = 180.0
NEW_PEER_HOLD_SECONDS = 30.0
SESSION_LIFE = timedelta(seconds=175)  # WireGuard discards a session after 180 s.
SESSION_CHECKS = 33  # These checks take more than 180 s.
ONE_WAY_CHECKS = 3  # A member that returns may need a second attempt at its handshake.
DOUBTFUL_CHECKS = 4  # A lossy link rarely fails this many handshakes in a row.
HANDSHAKE_BYTES = 148
PADDING_BYTES = 16

# Packets that are sent during a failed probe are lost. So the probes of a relayed peer become rare
# after a while. They then follow the wall clock, because both members must probe at the same time.
EAGER_SECONDS = 300.0
PROBE_PERIOD_SECONDS = 600
PROBE_WINDOW_SECONDS = 60


class Track(Struct, frozen=True, kw_only=True):
    """What the checks have seen of one peer."""

    received_bytes: int = 0
    heard_at: Endpoint | None = None  # the source of the last packet
    quiet_checks: int = 0  # checks since the last packet
    relayed_checks: int = 0  # checks that found a relayed packet, since the last direct packet
    handshake: datetime | None = None  # the time of the last completed handshake
    session_checks: int = 0  # checks until the session of that handshake has certainly expired
    one_way_checks: int = 0  # checks that found a packet, since that session has expired
    retry_checks: int = 0  # checks that found an attempt at a handshake, since the last success

    @property
    def silent_checks(self) -> int:
        """The number of checks since the peer became silent. Negative if it is not silent."""
        return self.quiet_checks - (SILENT_CHECKS if self.heard_at else NEW_PEER_CHECKS)

    @property
    def is_silent(self) -> bool:
        return self.silent_checks >= 0

    @property
    def is_one_way(self) -> bool:
        return self.one_way_checks >= ONE_WAY_CHECKS

    @property
    def is_doubtful(self) -> bool:
        is_heard = self.has_path and self.quiet_checks == 0
        return is_heard and self.retry_checks >= DOUBTFUL_CHECKS

    @property
    def has_path(self) -> bool:
        return self.heard_at is not None and not self.is_silent and not self.is_one_way

    @property
    def is_direct(self) -> bool:
        return self.has_path and not is_relayed(self.heard_at)

    @property
    def is_relayed(self) -> bool:
        return self.has_path and is_relayed(self.heard_at)

    @property
    def needs_search(self) -> bool:
        return self.is_silent or self.is_one_way or self.is_relayed


class Candidates(Struct, frozen=True, kw_only=True):
    """The endpoints that may lead to a member, each list with the most promising first.

    `manual` and `seen` are a part of `direct`. `seen` are the sources that other members report.
    `relayed` has an endpoint for each relay that this node hears directly.
    """

    direct: tuple[Endpoint, ...] = ()
    relayed: tuple[Endpoint, ...] = ()
    seen: tuple[Endpoint, ...] = ()
    manual: Endpoint | None = None


class Attempt(Struct, frozen=True, kw_only=True):
    """Send a ping to each of `probes`, and then leave the peer at `endpoint`.

    `renews` means that only a new peer will use the endpoint (keel.mesh.reach.peer_renewal).
    """

    probes: tuple[Endpoint, ...] = ()
    endpoint: Endpoint
    renews: bool = False


def observe(track: Track | None, peer: WgPeerState, now: datetime) -> Track:
    """Return the peer's track after one more check. `track` is None at the first check."""
    if track is None:
        track = Track(received_bytes=0 if _has_session(peer, now) else peer.received_bytes)
    if peer.latest_handshake in (None, track.handshake):
        is_retry = _includes_handshake(peer.received_bytes - track.received_bytes)
        track = replace(
            track,
            session_checks=max(0, track.session_checks - 1),
            retry_checks=track.retry_checks + is_retry,
        )
    else:
        track = replace(
            track,
            handshake=peer.latest_handshake,
            session_checks=SESSION_CHECKS,
            one_way_checks=0,
            retry_checks=0,
        )
    # A peer that was removed and added again counts from zero.
    if peer.received_bytes in (0, track.received_bytes):
        quiet_checks = track.quiet_checks + 1
        return replace(track, received_bytes=peer.received_bytes, quiet_checks=quiet_checks)
    return replace(
        track,
        received_bytes=peer.received_bytes,
        heard_at=peer.endpoint,
        quiet_checks=0,
        one_way_checks=0 if track.session_checks else track.one_way_checks + 1,
        relayed_checks=track.relayed_checks + 1 if is_relayed(peer.endpoint) else 0,
    )


def after_test(track: Track, *, has_responded: bool) -> Track:
    """Return the track of a doubtful peer after a test of the round trip."""
    if has_responded:
        return replace(track, retry_checks=0)
    return replace(track, session_checks=0, one_way_checks=ONE_WAY_CHECKS)


def next_attempt(
    track: Track, peer: WgPeerState, candidates: Candidates, now: datetime
) -> Attempt | None:
    """Return what to try at this check, or None to leave the peer's endpoint alone (P1)."""
    if track.is_silent:
        return _search(track, peer, candidates, now)
    if track.is_one_way and track.quiet_checks == 0:
        return _way_back(track, candidates)
    # A quiet peer first gets a ping through its relay, which shows whether the relay works.
    if track.is_relayed and track.heard_at and track.quiet_checks == 0:
        probes = _better_paths(track, candidates, now)
        return Attempt(probes=probes, endpoint=track.heard_at) if probes else None
    return None


def in_used_versions(
    endpoints: Sequence[Endpoint], tracks: Iterable[Track]
) -> tuple[Endpoint, ...]:
    """Return the endpoints with an IP version over which a peer was recently heard directly.

    Returns all endpoints if there is no such endpoint. A one-way path does not count.
    """
    usable = (each for each in tracks if not each.is_one_way)
    recent = (each.heard_at for each in usable if each.quiet_checks * CHECK_SECONDS < HOLD_SECONDS)
    versions = {source.host.version for source in recent if source and not is_relayed(source)}
    return tuple(each for each in endpoints if each.host.version in versions) or tuple(endpoints)


def _search(
    track: Track, peer: WgPeerState, candidates: Candidates, now: datetime
) -> Attempt | None:
    """Try the relays and the direct endpoints of a silent peer in turn (P2)."""
    home = _home(track, candidates)
    if home is None:
        return None
    turn = track.silent_checks
    direct = [each for each in candidates.direct if each != home]
    # If the last packet came through a relay, that relay may be what has failed.
    relayed = sorted(candidates.relayed, key=lambda each: _was_heard_through(track, [each]))
    if _has_session(peer, now):
        return Attempt(probes=(*_pick(direct, turn), *_pick(relayed, turn)), endpoint=home)
    hold_seconds = HOLD_SECONDS if track.heard_at else NEW_PEER_HOLD_SECONDS
    rounds: tuple[list[Endpoint], ...]
    if relayed:
        rounds = (relayed, [home], relayed[1:] + relayed[:1], direct or [home])
    elif track.quiet_checks * CHECK_SECONDS >= hold_seconds:
        rounds = (direct or [home], [home])
    else:
        return Attempt(endpoint=home)
    number, position = divmod(turn, len(rounds))
    (endpoint,) = _pick(rounds[position], number)
    return Attempt(endpoint=endpoint)


def _way_back(track: Track, candidates: Candidates) -> Attempt | None:
    """Try the other endpoints of a one-way peer in turn. WireGuard itself answers at the source."""
    others = [each for each in (*candidates.direct, *candidates.relayed) if each != track.heard_at]
    picked = _pick(others, track.one_way_checks - ONE_WAY_CHECKS)
    return Attempt(endpoint=picked[0], renews=True) if picked else None


def _home(track: Track, candidates: Candidates) -> Endpoint | None:
    """Return the endpoint at which a silent peer is most likely to be heard again."""
    last = track.heard_at
    has_lost_relay = is_relayed(last) and not _was_heard_through(track, candidates.relayed)
    if has_lost_relay and candidates.relayed:
        last = None
    choices = (candidates.manual, last, *candidates.direct, *candidates.relayed)
    return next((each for each in choices if each is not None), None)


def _better_paths(track: Track, candidates: Candidates, now: datetime) -> tuple[Endpoint, ...]:
    """Return the endpoints to probe for a relayed peer."""
    turn = track.relayed_checks - 1
    # A relay that is itself relayed carries only small packets.
    has_direct_relay = _was_heard_through(track, candidates.relayed)
    relays = () if has_direct_relay else _pick(candidates.relayed, turn)
    is_eager = track.relayed_checks * CHECK_SECONDS <= EAGER_SECONDS
    if not is_eager and now.timestamp() % PROBE_PERIOD_SECONDS >= PROBE_WINDOW_SECONDS:
        return relays
    # A NAT router forgets an unanswered packet after 30 s. So every second probe goes to where
    # other members see the peer, however many other endpoints there are.
    unseen = [each for each in candidates.direct if each not in candidates.seen]
    rounds = [each for each in (candidates.seen, unseen) if each]
    if not rounds:
        return relays
    number, position = divmod(turn, len(rounds))
    return (*relays, *_pick(rounds[position], number))


def _was_heard_through(track: Track, relayed: Iterable[Endpoint]) -> bool:
    """Whether the peer's last packet came through one of these relays.

    Only the addresses count. The packet has the peer's port, and a candidate has this node's port.
    """
    source = track.heard_at
    return source is not None and any(each.host == source.host for each in relayed)


def _includes_handshake(new_bytes: int) -> bool:
    """Whether these bytes seem to include one or two attempts at a handshake.

    WireGuard pads data to a multiple of 16 bytes, but not beyond the MTU. So with an MTU such as
    1420 the result can be wrong, which is why a doubtful peer is tested.
    """
    rests = (new_bytes - count * HANDSHAKE_BYTES for count in (1, 2))
    return any(rest >= 0 and rest % PADDING_BYTES == 0 for rest in rests)


def _has_session(peer: WgPeerState, now: datetime) -> bool:
    handshake = peer.latest_handshake
    return handshake is not None and timedelta() <= now - handshake < SESSION_LIFE


def _pick(endpoints: Sequence[Endpoint], turn: int) -> tuple[Endpoint, ...]:
    """Return the one endpoint whose turn it is, or nothing if there are no endpoints."""
    return (endpoints[turn % len(endpoints)],) if endpoints else ()
