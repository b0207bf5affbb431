"""The channel's HTTP client. Each request has a total deadline, and each response a size limit."""

from __future__ import annotations

import os
import select
import socket
import sys
import threading
from collections.abc import Mapping
from functools import partial
from ipaddress import IPv6Address

from keel.mesh.channel.exchange import HELLO_PATH, JOIN_PATH
from keel.ports import CHANNEL_PORT, Clock, Deadline, Meanwhile
from keel.ports.parallel import in_parallel
from keel.results import rule_names
from keel.results.errors import PeerError
from keel.system.http_answer import TooLarge, connect, read_answer

MAX_ANSWER_BYTES = 1 << 20
CONNECT_SECONDS = 10.0
KEEP_SECONDS = 15.0
"""A connection that was idle for longer is not reused. The server closes an idle connection after
30 s, and a link failure may have broken the connection unnoticed."""
SILENCE_MILLISECONDS = 10_000
"""TCP_USER_TIMEOUT: the kernel closes a connection whose data stays unacknowledged for this long.
The kernel's default is about 15 minutes."""
MIN_RTT = slice(148, 152)
"""The position of tcpi_min_rtt, in microseconds, in the kernel's `struct tcp_info`."""
PROBED_PATHS = frozenset({JOIN_PATH, HELLO_PATH})
"""A join waits long for a slow inviter. So TCP's keepalive checks that the inviter is alive."""
PROBE_SECONDS = 3


class HttpChannel:
    """Keeps one connection to each member, with one request at a time. The class is thread-safe.

    A request that finds the connection busy uses a second one. A member's server allows two.
    """

    def __init__(
        self, clock: Clock, *, port: int = CHANNEL_PORT, max_answer_bytes: int = MAX_ANSWER_BYTES
    ) -> None:
        self._clock = clock
        self._port = port
        self._max_bytes = max_answer_bytes
        self._peers: dict[IPv6Address, tuple[_Peer, _Peer]] = {}
        self._lock = threading.Lock()

    def post(
        self, address: IPv6Address, path: str, body: bytes, *, timeout_seconds: float
    ) -> bytes:
        """Send the request on the kept connection. If the member has closed that connection, send
        the request once more on a new one."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        with self._lock:
            first, second = self._peers.setdefault(address, (_Peer(), _Peer()))
        if first.lock.acquire(blocking=False):
            peer = first
        elif second.lock.acquire(timeout=deadline.remaining(self._clock)):
            peer = second
        else:
            raise _no_answer(address, late=True)
        try:
            if peer.is_dead() or self._clock.monotonic() - peer.used > KEEP_SECONDS:
                peer.close()
            reused = peer.sock is not None
            try:
                return self._exchange(address, peer, path, body, deadline)
            except ConnectionError:
                if not reused:
                    raise
            # The peer may have closed the idle connection at the moment of the request.
            peer.close()
            return self._exchange(address, peer, path, body, deadline)
        except OSError as error:
            shut = peer.sock is None and isinstance(error, TimeoutError)
            peer.close()
            if error.errno and not isinstance(error, TimeoutError):
                text = f"the member is unreachable: {os.strerror(error.errno).lower()}"
                raise PeerError(
                    str(address), rule_names.UNREACHABLE, text, error_number=error.errno
                ) from error
            raise _no_answer(address, late=deadline.passed(self._clock), shut=shut) from error
        finally:
            peer.used = self._clock.monotonic()
            peer.lock.release()

    def post_all(
        self,
        requests: Mapping[IPv6Address, bytes],
        path: str,
        *,
        timeout_seconds: float,
        meanwhile: Meanwhile | None = None,
    ) -> Mapping[IPv6Address, bytes | PeerError]:
        """Send each request in a separate thread. `meanwhile` runs in the calling thread."""
        left = partial(Deadline.after(self._clock, timeout_seconds).remaining, self._clock)

        def ask(address: IPv6Address) -> bytes | PeerError:
            try:
                return self.post(address, path, requests[address], timeout_seconds=left())
            except PeerError as error:
                return error

        return in_parallel(ask, requests, meanwhile=meanwhile)

    def round_trip_seconds(self, address: IPv6Address) -> float | None:
        """Return the shortest round trip that the kernel has measured on the open connections."""
        with self._lock:
            sockets = [peer.sock for peer in self._peers.get(address, ()) if peer.sock]
            infos = [
                s.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, MIN_RTT.stop) for s in sockets
            ]
        times = [int.from_bytes(info[MIN_RTT], sys.byteorder) / 1e6 for info in infos]
        # The field has its highest value while only retransmitted packets were acknowledged.
        return min((time for time in times if 0 < time < CONNECT_SECONDS), default=None)

    def close(self) -> None:
        """Close all kept connections, for example because an address has changed."""
        with self._lock:
            for first, second in self._peers.values():
                first.close()
                second.close()
            self._peers.clear()

    def _exchange(
        self, address: IPv6Address, peer: _Peer, path: str, body: bytes, deadline: Deadline
    ) -> bytes:
        if deadline.passed(self._clock):
            raise _no_answer(address, late=True)
        if peer.sock is None:
            within = min(CONNECT_SECONDS, deadline.remaining(self._clock))
            peer.sock = connect(address, self._port, within)
            peer.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_MILLISECONDS)
            peer.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            peer.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, PROBE_SECONDS)
            peer.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, PROBE_SECONDS)
        peer.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, path in PROBED_PATHS)
        peer.sock.settimeout(deadline.remaining(self._clock))
        head = f"POST {path} HTTP/1.1\r\nHost: keel\r\nContent-Length: {len(body)}\r\n\r\n"
        peer.sock.sendall(head.encode() + body)
        try:
            _, answer = read_answer(peer.sock, self._clock, deadline, max_bytes=self._max_bytes)
        except TooLarge as error:
            peer.close()
            text = f"the response is larger than {self._max_bytes} bytes"
            raise PeerError(str(address), "too-large", text) from error
        return answer


class _Peer:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.sock: socket.socket | None = None
        self.used = 0.0

    def is_dead(self) -> bool:
        """An idle connection becomes readable only when the peer has closed it."""
        return self.sock is not None and bool(select.select([self.sock], [], [], 0)[0])

    def close(self) -> None:
        if self.sock is not None:
            self.sock.close()
        self.sock = None


def _no_answer(address: IPv6Address, *, late: bool, shut: bool = False) -> PeerError:
    if late:
        return PeerError(str(address), rule_names.TIMEOUT, "the request timed out", shut=shut)
    return PeerError(str(address), rule_names.UNREACHABLE, "the member is unreachable", shut=shut)
