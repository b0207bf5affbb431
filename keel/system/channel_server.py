"""The channel's HTTP server, which runs one thread for each connection.

waitress is not used, because it limits only single reads, and not the time of a whole request.

Invariants (the numbers are the defaults of keel.mesh.channel.limits.Limits):
* A client has 10 s to send a request and 30 s to read the response. A connection may be idle for 30
  s between two requests.
* (S1) Each source may have two connections, and all sources together 64. An idle connection is
  closed to admit a new one. If no connection is idle, the new one waits a second and is then
  closed.
* A request must pass the rate limit of its source and the total rate limit before its body is
  parsed.
* The temporary address of a joining node can reach only `/v1/join`.
* A response never contains the details of a handler's error, because the sender may be unverified.
"""

import contextlib
import logging
import math
import os
import re
import select
import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from io import BufferedReader
from ipaddress import IPv6Address, IPv6Network
from typing import NamedTuple

from msgspec import Struct

from keel.mesh.channel.exchange import ETCD_PATH, HELLO_PATH, JOIN_PATH, ROSTER_PATH
from keel.mesh.channel.limits import Buckets, Limits
from keel.mesh.channel.refusals import plain
from keel.ports import Clock
from keel.results.errors import KeelError, UsageError
from keel.system import http_answer

log = logging.getLogger(__name__)

PATHS = frozenset({HELLO_PATH, ROSTER_PATH, JOIN_PATH, ETCD_PATH})
END_SECONDS = 5.0  # how long requests in progress may take once the server is stopped
_FIRST_INHERITED = 3  # sd_listen_fds(3)
_FIRST_LINE = re.compile(rb"([A-Z]+) (/[!-~]*) HTTP/1\.1\r\n")
_FRAMING = re.compile(rb"\r\n(?:content-length|transfer-encoding):", re.IGNORECASE)


class HttpReply(NamedTuple):
    status: int
    body: bytes


Handler = Callable[[str, IPv6Address, bytes], tuple[int, bytes]]
"""Takes the path, the source and the body, and returns the reply. Handlers run in several threads.
A KeelError becomes status 503 with the error's code. Any other exception becomes status 500."""


class _Connection(Struct, eq=False):
    """A client's connection. The server closes it at `deadline`, even before it is admitted."""

    sock: socket.socket
    source: str
    deadline: float = math.inf
    admitted: bool = False
    idle: bool = False
    gone: bool = False

    def hang_up(self, how: int = socket.SHUT_RDWR) -> None:
        """Shut the socket down. This wakes the connection's thread, which then exits."""
        self.gone = True
        with contextlib.suppress(OSError):  # the client may have closed the connection first
            self.sock.shutdown(how)


class ChannelServer:
    """Serves on listening sockets. `run` blocks until another thread calls `stop`."""

    def __init__(
        self,
        sockets: Sequence[socket.socket],
        handler: Handler,
        *,
        clock: Clock,
        temporary: IPv6Network,
        limits: Limits | None = None,
    ) -> None:
        if not sockets:
            raise UsageError(
                "no socket was passed. The channel must be started by keel-channel.socket"
            )
        self._sockets = sockets
        self._clock = clock
        self._limits = limits or Limits()
        self._handler = handler
        self._temporary = temporary
        self._by_source = Buckets(self._limits.source_rate)
        self._in_total = Buckets(self._limits.total_rate)
        self._handling = threading.Semaphore(self._limits.threads)
        self._connections: list[_Connection] = []
        self._changed = threading.Condition()
        self._stopped, self._stop = socket.socketpair()

    def run(self) -> None:
        """Serve until `stop` is called, then close the listening sockets and all connections."""
        watched = (*self._sockets, self._stopped)
        for listening in self._sockets:
            listening.setblocking(False)  # another process may accept the connection first
        interval = self._limits.poll_seconds
        while self._stopped not in (ready := select.select(watched, (), (), interval)[0]):
            for listening in ready:
                self._accept(listening)
            self._hang_up_overdue()
        for listening in self._sockets:
            listening.close()
        with self._changed:
            for conn in self._connections:
                conn.hang_up(socket.SHUT_RD)
            self._changed.notify_all()
            self._changed.wait_for(lambda: not self._connections, END_SECONDS)

    def stop(self) -> None:
        self._stop.close()

    def _accept(self, listening: socket.socket) -> None:
        with contextlib.suppress(OSError):  # the client may have disconnected already
            sock, address = listening.accept()
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            conn = _Connection(sock, address[0])
            with self._changed:
                conn.admitted = self._make_room(conn.source)
                waiting = [other for other in self._connections if not other.admitted]
                if not conn.admitted and len(waiting) == self._limits.waiting:
                    log.info(
                        "rejected a connection from %s: too many connections are open", conn.source
                    )
                    sock.close()
                    return
                if not conn.admitted:
                    conn.deadline = self._clock.monotonic() + self._limits.waiting_seconds
                self._connections.append(conn)
            threading.Thread(target=self._serve, args=(conn,), name="channel", daemon=True).start()

    def _hang_up_overdue(self) -> None:
        now = self._clock.monotonic()
        with self._changed:
            for conn in self._connections:
                if now >= conn.deadline and not conn.gone:
                    if not conn.idle:  # A client may keep its connection until this server ends it.
                        log.info("closing a connection from %s after a timeout", conn.source)
                    conn.hang_up()
            self._changed.notify_all()

    def _serve(self, conn: _Connection) -> None:
        try:
            with contextlib.suppress(OSError), conn.sock, conn.sock.makefile("rb") as file:
                if self._wait_for_room(conn):
                    self._converse(conn, file)
        finally:
            with self._changed:
                self._connections.remove(conn)
                self._changed.notify_all()

    def _wait_for_room(self, conn: _Connection) -> bool:
        """Wait until the connection is admitted or closed. A client that reconnects at once may
        arrive before the server notices that the client's old connection is closed."""
        with self._changed:
            self._changed.wait_for(
                lambda: conn.admitted or conn.gone or self._make_room(conn.source)
            )
            conn.admitted = not conn.gone
            return conn.admitted

    def _make_room(self, source: str) -> bool:
        """Whether the limits allow another connection. Closes an idle connection if necessary."""
        admitted = [conn for conn in self._connections if conn.admitted and not conn.gone]
        own = [conn for conn in admitted if conn.source == source]
        for group, limit in ((own, self._limits.per_source), (admitted, self._limits.connections)):
            if len(group) >= limit:
                idle = [conn for conn in group if conn.idle]
                if not idle:
                    return False
                min(idle, key=lambda conn: conn.deadline).hang_up()
        return True

    def _converse(self, conn: _Connection, file: BufferedReader) -> None:
        """Answer requests until the client or a deadline closes the connection."""
        limits = self._limits
        now = self._clock.monotonic
        while True:
            conn.idle = False
            conn.deadline = now() + limits.request_seconds
            request = _read_request(file, limits.max_body_bytes)
            conn.deadline = math.inf
            if isinstance(request, HttpReply):
                status, body = request
            else:
                status, body = self._answer(conn.source, *request)
            conn.deadline = now() + limits.answer_seconds
            head = f"HTTP/1.1 {status} \r\nContent-Length: {len(body)}\r\n\r\n"
            conn.sock.sendall(head.encode() + body)
            conn.deadline = now() + limits.idle_seconds
            with self._changed:
                conn.idle = True
                self._changed.notify_all()  # A waiting connection may take this one's place (S1).
            # After a rejected request, the server cannot know where the next request starts.
            if isinstance(request, HttpReply) or not file.peek(1):
                return

    def _answer(self, address: str, path: str, body: bytes) -> tuple[int, bytes]:
        source = IPv6Address(address.partition("%")[0])
        with self._changed:
            now = self._clock.monotonic()
            allowed = self._by_source.take(source, now) and self._in_total.take("all", now)
        if not allowed:
            return _plain(429, "too-many", "too many requests")
        if path not in PATHS or (source in self._temporary and path != JOIN_PATH):
            return _plain(404, "not-found", "no such path")
        try:
            with self._handling:
                return self._handler(path, source, body)
        except KeelError as error:
            log.info("the request for %s from %s failed: %s", path, source, error)
            # The sender may be unverified, so it gets no details.
            return _plain(503, error.code, "the request cannot be handled at the moment")
        except Exception:
            log.exception("the request for %s from %s failed: a bug in keel", path, source)
            return _plain(500, "internal", "internal error")


def inherited_sockets(environ: Mapping[str, str]) -> tuple[socket.socket, ...]:
    """Return the sockets that systemd passed to this process (LISTEN_PID, LISTEN_FDS), if any."""
    if environ.get("LISTEN_PID") != str(os.getpid()):
        return ()
    count = int(environ.get("LISTEN_FDS", "0"))
    return tuple(socket.socket(fileno=_FIRST_INHERITED + number) for number in range(count))


def _read_request(file: BufferedReader, max_body_bytes: int) -> tuple[str, bytes] | HttpReply:
    """Return a request's path and body, or the reply that rejects it."""
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if len(head) == http_answer.MAX_HEAD_BYTES:
            return _plain(431, "too-large", "the request headers are too large")
        line = file.readline(http_answer.MAX_HEAD_BYTES - len(head))
        if not line:
            raise ConnectionAbortedError
        head += line
    first = _FIRST_LINE.match(head)
    length = http_answer.LENGTH.search(head)
    if first is None or len(_FRAMING.findall(head)) != (1 if length else 0):
        return _plain(400, "not-http", "the request must be HTTP/1.1 with a valid Content-Length")
    if first[1] != b"POST":
        return _plain(405, "not-allowed", "only POST is allowed")
    size = int(length[1]) if length else 0  # without a length there is no body
    if size > max_body_bytes:
        return _plain(413, "too-large", f"the request is larger than {max_body_bytes} bytes")
    body = file.read(size)
    if len(body) < size:
        raise ConnectionAbortedError
    return first[2].decode(), body


def _plain(status: int, code: str, summary: str) -> HttpReply:
    return HttpReply(status=status, body=plain(code, summary))
