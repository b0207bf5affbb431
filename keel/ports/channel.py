"""Requests to other members, and to this node's worker."""

from collections.abc import Callable, Mapping
from ipaddress import IPv6Address
from typing import Protocol

from keel.results.errors import PeerError

CHANNEL_PORT = 4780

Meanwhile = Callable[[], object]
"""Work that the caller does while it waits for the answers."""

WorkerCall = Callable[[str], bytes]
"""Sends a request to the worker and returns its answer (keel.mesh.channel.worker_api)."""


class Channel(Protocol):
    """Transports bytes only. keel.mesh.channel signs and verifies the messages."""

    def post(
        self, address: IPv6Address, path: str, body: bytes, *, timeout_seconds: float
    ) -> bytes:
        """Return the answer's body, whatever its HTTP status. Raises a PeerError with the reason
        `unreachable`, `timeout` or `too-large`."""

    def post_all(
        self,
        requests: Mapping[IPv6Address, bytes],
        path: str,
        *,
        timeout_seconds: float,
        meanwhile: Meanwhile | None = None,
    ) -> Mapping[IPv6Address, bytes | PeerError]:
        """Post to several members in parallel, with one timeout. Failures are returned."""

    def round_trip_seconds(self, address: IPv6Address) -> float | None:
        """Return the network's round trip to a member that has just responded, without the time
        that the member took. Sends nothing. None if no connection to the member is open."""

    def close(self) -> None:
        """Close all connections. The next request opens a new one."""
