"""Decides whether a member is up, from its received packets and its signed response. Pure.

WireGuard's keepalives increase the byte counter of a running peer every 10 seconds. keel only
samples that counter, so it knows only the interval in which the last packet arrived. All times are
monotonic, so a change of the clock has no effect on the result.
"""

from collections.abc import Collection, Mapping
from enum import StrEnum

from msgspec import Struct

from keel.ports import WgDevice, WgPeerState
from keel.values.record_types import StateRecord, replace
from keel.values.types import Endpoint, WgKey

DOWN_SECONDS = 45.0
"""Covers four lost keepalives, and the three handshakes that follow 15 seconds of silence."""


class Liveness(StrEnum):
    UP = "up"
    SUSPECT = "suspect"
    DOWN = "down"


class PeerSample(Struct, frozen=True, kw_only=True):
    """A sample of a peer's byte counter.

    The peer's last packet came from the endpoint `heard_at`, between `heard_after` and
    `heard_before`. These three fields are None until a packet has arrived.
    """

    received_bytes: int
    sampled_at: float
    heard_after: float | None = None
    heard_before: float | None = None
    heard_at: Endpoint | None = None

    @property
    def answered_at(self) -> float | None:
        """None unless the last packet was a response. Other packets may be failed handshakes."""
        return self.heard_before if self.heard_after == self.heard_before else None


class Samples(StateRecord, frozen=True, kw_only=True):
    peers: Mapping[str, PeerSample] = {}


def take(
    previous: Samples, device: WgDevice | None, *, now: float, answered: Collection[WgKey] = ()
) -> Samples:
    """Sample the peers of `device`, and drop the samples of peers that no longer exist."""
    peers: dict[str, PeerSample] = {
        peer.key: _sample(previous.peers.get(peer.key), peer, now, peer.key in answered)
        for peer in (device.peers if device else ())
    }
    return replace(previous, peers=peers)


def _sample(last: PeerSample | None, peer: WgPeerState, now: float, answered: bool) -> PeerSample:
    # A sample from the future is from an earlier boot, on a system that keeps /run.
    if last is None or last.sampled_at > now:
        last = PeerSample(received_bytes=0, sampled_at=0.0)
    sample = replace(last, received_bytes=peer.received_bytes, sampled_at=now)
    # A lower counter also means new packets, because a new interface counts from zero.
    if answered or peer.received_bytes not in (0, last.received_bytes):
        after = now if answered else last.sampled_at
        return replace(sample, heard_after=after, heard_before=now, heard_at=peer.endpoint)
    return sample


def judge(sample: PeerSample | None, *, now: float, answered: bool) -> Liveness:
    """`sample` is None for a member that has no peer on the interface."""
    if answered:
        return Liveness.UP
    silence = silent_seconds(sample, now=now)
    return Liveness.DOWN if silence is None or silence >= DOWN_SECONDS else Liveness.SUSPECT


def silent_seconds(sample: PeerSample | None, *, now: float) -> float | None:
    """Return the lower bound of the last packet's age, or None if no packet has arrived."""
    if sample is None or sample.heard_before is None:
        return None
    return max(0.0, now - sample.heard_before)


def silent_at_most(sample: PeerSample | None, *, now: float) -> float | None:
    """Return the upper bound of the last packet's age, or None if it predates the first sample."""
    return max(0.0, now - sample.heard_after) if sample and sample.heard_after else None
