"""The Protocol of both link backends, and the pure logic that delays and drops packets.

Invariants:
* Each direction has a separate random generator, so traffic in one direction never changes the
  delays and losses in another.
* A packet's delay is drawn when the packet enters. Packets leave in order of their arrival time, so
  jitter reorders them, as with netem.
* Every packet is counted exactly once: as carried, lost, cut, or too big.
* With a rate, a packet first waits for the packets before it. It is lost if that would take longer
  than BUFFER_SECONDS.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

from netns.network.topology import Name, Node, Quality

Pair = tuple[Name, Name]
BUFFER_SECONDS = 0.2


@dataclass(slots=True, kw_only=True)
class Counters:
    """The packet counters of one direction."""

    carried: int = 0
    carried_bytes: int = 0
    lost: int = 0
    cut: int = 0
    too_big: int = 0


class Link(Protocol):
    """A backend. All calls are idempotent."""

    name: str

    def attach(self, member: Node) -> None:
        """Create the interface in `member.namespace`, add its addresses, and bring it up."""
        ...

    def detach(self, member: Node) -> None:
        """Remove the appliance's interface."""
        ...

    def shape(self, qualities: Mapping[Pair, Quality]) -> None:
        """Set the quality of these directions. Other directions do not change.

        An appliance may be detached. After `attach`, set its directions again.
        """
        ...

    def counters(self) -> dict[Pair, Counters]:
        """Return the counters of each direction since the lab was created."""
        ...


class Shaper:
    """Decides whether and when each packet arrives. The caller passes the time, in seconds."""

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._chance: dict[Pair, random.Random] = {}
        self._qualities: dict[Pair, Quality] = {}
        self._queue: list[tuple[float, int, Name, bytes]] = []
        self._busy_until: dict[Pair, float] = {}
        self._accepted = 0
        self.counters: dict[Pair, Counters] = {}

    def shape(self, pair: Pair, quality: Quality) -> None:
        """Set the quality of one direction. Packets in transit are not affected."""
        self._qualities[pair] = quality

    def offer(self, pair: Pair, packet: bytes, now: float) -> None:
        """Accept a packet that enters the link at `now`."""
        quality = self._qualities.get(pair)
        counters = self.counters.get(pair)
        if counters is None:
            counters = self.counters[pair] = Counters()
        if quality is None or quality.cut:
            counters.cut += 1
            return
        if len(packet) > quality.mtu:
            counters.too_big += 1
            return
        chance = self._chance.get(pair)
        if chance is None:
            chance = self._chance[pair] = random.Random(f"{self._seed} {pair[0]} {pair[1]}")
        sent = max(now, self._busy_until.get(pair, now)) if quality.rate else now
        if chance.random() * 100 < quality.loss_percent or sent > now + BUFFER_SECONDS:
            counters.lost += 1
            return
        if quality.rate:
            sent += len(packet) / quality.rate
            self._busy_until[pair] = sent
        counters.carried += 1
        counters.carried_bytes += len(packet)
        delay_ms = quality.delay_ms + quality.jitter_ms * (2 * chance.random() - 1)
        self._accepted += 1  # Keeps packets with equal arrival times in order.
        heapq.heappush(self._queue, (sent + delay_ms / 1000, self._accepted, pair[1], packet))

    def due(self, now: float) -> list[tuple[Name, bytes]]:
        """Remove and return the packets that arrive by `now`, in order of arrival."""
        arrived = []
        while self._queue and self._queue[0][0] <= now:
            _, _, target, packet = heapq.heappop(self._queue)
            arrived.append((target, packet))
        return arrived

    def wait_seconds(self, now: float) -> float | None:
        """Return the seconds until the next arrival, or None if no packet is in transit."""
        return max(0.0, self._queue[0][0] - now) if self._queue else None
