"""The channel's real server on a loopback socket, and clients for it.

Clients connect from 127.0.0.x, which an IPv6 socket reports as ::ffff:127.0.0.x. These addresses
stand for the mesh addresses that WireGuard authenticates.
"""

import http.client
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from ipaddress import IPv6Address, IPv6Network

from keel.mesh.channel.limits import Limits, Rate
from keel.system.channel_server import ChannelServer, Handler, HttpReply
from tests.channelkit import NOW

TEMPORARY = IPv6Network("::ffff:127.0.9.0/120")
"""The range that the server treats as the invites' range, prefix:ffff::/80."""


class TestClock:
    """The fixed wall clock of the factories, and real seconds."""

    __test__ = False

    def now(self) -> datetime:
        return NOW

    def monotonic(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        raise AssertionError("a server does not sleep")


class HandClock(TestClock):
    """A clock that the test advances, in step with the server.

    The server reads the clock twice in each round of its loop, so four readings include a whole
    round.
    """

    def __init__(self) -> None:
        self._elapsed = 0.0
        self._looks = 0
        self._looked = threading.Condition()

    def monotonic(self) -> float:
        with self._looked:
            self._looks += 1
            self._looked.notify_all()
            return self._elapsed

    def pass_on(self, seconds: float) -> None:
        with self._looked:
            self._elapsed += seconds
            seen = self._looks + 4
            assert self._looked.wait_for(lambda: self._looks >= seen, timeout=60)

    def settle(self) -> None:
        """Wait until the server has accepted the connection and read its bytes."""
        for _ in range(3):
            self.pass_on(0.0)


def refusing(error: Exception) -> Callable[[str, IPv6Address, bytes], HttpReply]:
    """Return a handler that raises the error."""

    def handle(path, source, body):
        raise error

    return handle


def echo(path: str, source: IPv6Address, body: bytes) -> HttpReply:
    return HttpReply(status=200, body=f"{path} {source} ".encode() + body)


FAST = Rate(per_second=1e9, burst=10**9)
NO_RATE = Limits(source_rate=FAST, total_rate=FAST)


@contextmanager
def serving(
    handler: Handler, limits: Limits = NO_RATE, clock: TestClock | None = None
) -> Iterator[int]:
    """A running server on a loopback socket that also takes 127.0.0.0/8; yields its port."""
    sock = listening()
    port = sock.getsockname()[1]
    server = ChannelServer(
        [sock], handler, clock=clock or TestClock(), temporary=TEMPORARY, limits=limits
    )
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        yield port
    finally:
        server.stop()
        thread.join(timeout=30)
        assert not thread.is_alive()


def listening() -> socket.socket:
    """Return a listening socket like the one that systemd passes."""
    sock = socket.socket(socket.AF_INET6, socket.SOCK_STREAM)
    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    sock.bind(("::ffff:127.0.0.1", 0))
    sock.listen()
    return sock


def connect(port: int, source: str = "127.0.0.2") -> socket.socket:
    sock = socket.create_connection(
        ("::ffff:127.0.0.1", port), timeout=20, source_address=(f"::ffff:{source}", 0)
    )
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return sock


class Asker:
    """A kept-alive connection from one source."""

    def __init__(self, port: int, source: str = "127.0.0.2") -> None:
        self._connection = http.client.HTTPConnection("::ffff:127.0.0.1", port, timeout=20)
        self._connection.sock = connect(port, source)

    def post(self, path: str, body: bytes, *, method: str = "POST") -> tuple[int, bytes]:
        self._connection.request(method, path, body)
        response = self._connection.getresponse()
        return response.status, response.read()

    def close(self) -> None:
        self._connection.close()


def post(
    port: int, path: str, body: bytes, *, source: str = "127.0.0.2", method: str = "POST"
) -> tuple[int, bytes]:
    """Send one request on a new connection."""
    asker = Asker(port, source)
    try:
        return asker.post(path, body, method=method)
    finally:
        asker.close()
