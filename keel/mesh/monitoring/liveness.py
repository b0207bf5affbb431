"""Whether a member is up, judged by received packets and a signed answer. Pure.

Keepalives raise a living peer's byte counter every 10 s. keel only samples it, so it knows just the
interval in which the last packet came. Times are monotonic: setting the clock changes no verdict.
"""

from collections.abc import Collection, Mapping
from enum import StrEnum

from msgspec import Struct

from keel.ports import WgDevice, WgPeerState
from keel.record_types import StateRecord, replace
from keel.types import Endpoint, WgKey

DOWN_SECONDS = 45.0
"""Four keepalives lost, and the three WireGuard handshakes that follow 15 s of silence."""


class Liveness(StrEnum):
    UP = "up"
    SUSPECT = "suspect"
    DOWN = "down"


class PeerSample(Struct, frozen=True, kw_only=True):
    """A peer's counter. Its last packet came from `heard_at`, between `heard_after` and
    `heard_before`; all three are None until one has come."""

    received_bytes: int
    sampled_at: float
    heard_after: float | None = None
    heard_before: float | None = None
    heard_at: Endpoint | None = None

    @property
    def answered_at(self) -> float | None:
        """None unless the last packet was an answer: others may be handshakes that fail."""
        return self.heard_before if self.heard_after == self.heard_before else None


class Samples(StateRecord, frozen=True, kw_only=True):
    peers: Mapping[str, PeerSample] = {}


def take(
    previous: Samples, device: WgDevice | None, *, now: float, answered: Collection[WgKey] = ()
) -> Samples:
    """Sample the peers of `device`, and forget those that are gone."""
    peers: dict[str, PeerSample] = {
        peer.key: _sample(previous.peers.get(peer.key), peer, now, peer.key in answered)
        for peer in (device.peers if device else ())
    }
    return replace(previous, peers=peers)


def _sample(last: PeerSample | None, peer: WgPeerState, now: float, answered: bool) -> PeerSample:
    if last is None or last.sampled_at > now:  # from another boot, where /run survives one
        last = PeerSample(received_bytes=0, sampled_at=0.0)
    sample = replace(last, received_bytes=peer.received_bytes, sampled_at=now)
    # a lower counter counts too: it started again with the interface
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
    """The lower bound of the last packet's age; None when none ever came."""
    if sample is None or sample.heard_before is None:
        return None
    return max(0.0, now - sample.heard_before)


def silent_at_most(sample: PeerSample | None, *, now: float) -> float | None:
    """The upper bound of the last packet's age; None when it came before the first sample."""
    return max(0.0, now - sample.heard_after) if sample and sample.heard_after else None
