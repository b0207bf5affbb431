"""Keeps a pass or a command from waiting for the same dead member in each of its steps.

Invariants:
* A member is skipped only after it has accepted no connection for PROOF_SECONDS. A slow member is
  never skipped, because its kernel accepts the connection.
* A skipped request fails with the error of the request that has waited.
* A ping is always sent, because alerts and replacements take its result as proof.
* A member is skipped for at most MEMORY_SECONDS, and not after it has responded to a ping.
"""

from collections.abc import Mapping
from ipaddress import IPv6Address

from keel.mesh.channel.exchange import HELLO_PATH
from keel.ports import Channel, Clock, Deadline, Host, Meanwhile
from keel.results.errors import PeerError
from keel.values.record_types import replace

PROOF_SECONDS = 8.0  # WireGuard attempts two handshakes in this time.
MEMORY_SECONDS = 30.0


def remembering(host: Host) -> Host:
    """Return a Host whose channel skips the members that it has found silent."""
    if isinstance(host.channel, _RememberingChannel):
        return host
    return replace(host, channel=_RememberingChannel(host.channel, host.clock))


def forget(host: Host) -> None:
    """Contact all members again, for a step that waits for a member or relies on its silence."""
    if isinstance(host.channel, _RememberingChannel):
        host.channel.silent.clear()


def was_silent(host: Host, address: IPv6Address) -> bool:
    return isinstance(host.channel, _RememberingChannel) and address in host.channel.silent


class _RememberingChannel:
    def __init__(self, channel: Channel, clock: Clock) -> None:
        self._channel = channel
        self._clock = clock
        self.silent: dict[IPv6Address, tuple[PeerError, Deadline]] = {}

    def post_all(
        self,
        requests: Mapping[IPv6Address, bytes],
        path: str,
        *,
        timeout_seconds: float,
        meanwhile: Meanwhile | None = None,
    ) -> Mapping[IPv6Address, bytes | PeerError]:
        skipped = {
            address: error
            for address, (error, expiry) in self.silent.items()
            if address in requests and path != HELLO_PATH and not expiry.passed(self._clock)
        }
        sent = {address: body for address, body in requests.items() if address not in skipped}
        replies = self._channel.post_all(
            sent, path, timeout_seconds=timeout_seconds, meanwhile=meanwhile
        )
        for address, reply in replies.items():
            if not (isinstance(reply, PeerError) and reply.shut):
                self.silent.pop(address, None)
            elif timeout_seconds >= PROOF_SECONDS:
                self.silent[address] = (reply, Deadline.after(self._clock, MEMORY_SECONDS))
        return {**skipped, **replies}

    def post(
        self, address: IPv6Address, path: str, body: bytes, *, timeout_seconds: float
    ) -> bytes:
        """Only a join sends single requests, and it repeats them on purpose."""
        return self._channel.post(address, path, body, timeout_seconds=timeout_seconds)

    def round_trip_seconds(self, address: IPv6Address) -> float | None:
        return self._channel.round_trip_seconds(address)

    def close(self) -> None:
        self.silent.clear()  # The paths may have changed.
        self._channel.close()
