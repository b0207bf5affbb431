"""Sends HTTP requests to one etcd, on connections from urllib3.

A call uses either connections of its own, or those that the process shares.

Invariants:
* One deadline covers a call, from connecting to the last byte of the response.
* A shared connection is used only with the certificate and the roots that it was opened with, and
  only by the process that opened it.
* A shared connection to a member that is silent for CONNECT_SECONDS fails, also while it is idle.
* After a network error, no connection from before that error is used again.
* Only a request that the caller marks as a read is sent twice.
"""

import os
import socket
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from ipaddress import IPv6Address
from pathlib import Path
from typing import Any

import msgspec
from urllib3 import HTTPConnectionPool, HTTPSConnectionPool, Timeout
from urllib3.exceptions import HTTPError

from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcdclient import tls
from keel.mesh.etcdclient.answers import MAX_ERROR_WORDS, parse_error
from keel.ports import Clock, Deadline
from keel.ports.parallel import MAX_THREADS
from keel.results.errors import EtcdError
from keel.system import sockets
from keel.system.etcd import OWNER

Json = Mapping[str, Any]
Connections = HTTPConnectionPool
MAX_ANSWER_BYTES = 4 << 20
TOO_LARGE = "the response is too large"
CONNECT_SECONDS = 10
GZIP_MAGIC = b"\x1f\x8b"
GZIP_FORMAT = 16 + zlib.MAX_WBITS
GRPC_SHARE = 0.75
"""Grpc-Timeout's share of keel's deadline. The default deadline of 20 s gives 15 s, which is etcd's
own request timeout with keel's election timeout."""
NETWORK_ERRORS = (OSError, HTTPError)
SHARED_OPTIONS = [
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, CONNECT_SECONDS // 2),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1),
    (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, CONNECT_SECONDS * 1000),
]

_shared: dict[tuple[IPv6Address, int], tuple[object, Connections]] = {}
"""The connections to each port, with the process and the files that they were opened with."""


class Transport:
    def __init__(self, address: IPv6Address, trust: Path, clock: Clock) -> None:
        self._address = address
        self._trust = trust
        self._clock = clock

    def connections(self, port: int, credential: Path, **options: Any) -> Connections:
        """Return new connections, which begin with a handshake. The caller closes them."""
        context = tls.new_context(credential, self._trust)
        return HTTPSConnectionPool(self._address.compressed, port, ssl_context=context, **options)

    def plain_connections(self, port: int) -> Connections:
        """The same for a port of ::1 that has no TLS, and that any user could have taken."""
        with _network_errors("the connection"):
            sockets.require_listener(port, OWNER)
        return HTTPConnectionPool(self._address.compressed, port)

    def post_shared(
        self,
        port: int,
        credential: Path,
        deadline: Deadline,
        path: str,
        request: Json,
        *,
        is_read: bool,
        max_bytes: int = MAX_ANSWER_BYTES,
    ) -> bytes:
        """Send a request on a shared connection. A read that fails on an old connection is sent
        again on a new one, because the member may have restarted."""
        place = (self._address, port)
        origin = (os.getpid(), _version_of(credential), _version_of(self._trust))
        known, connections = _shared.get(place, (None, None))
        may_repeat = is_read
        while True:
            if connections is None or known != origin:
                may_repeat = False
                connections = self.connections(
                    port, credential, maxsize=MAX_THREADS, socket_options=SHARED_OPTIONS
                )
                _shared[place] = (origin, connections)
            try:
                return self.request(connections, deadline, path, request, max_bytes=max_bytes)
            except EtcdError as error:
                if not isinstance(error.__cause__, NETWORK_ERRORS):
                    raise
                if _shared.get(place) == (origin, connections):
                    _shared.pop(place, None)
                connections.close()  # Those that are in use are closed after their calls.
                connections = None
                if not may_repeat or error.grpc_code == GrpcCode.DEADLINE:
                    raise

    def request(
        self,
        connections: Connections,
        deadline: Deadline,
        path: str,
        request: Json | None = None,
        *,
        max_bytes: int = MAX_ANSWER_BYTES,
        encoding: str = "identity",
    ) -> bytes:
        """Send `request` with POST, or else a GET. Returns the body of the response."""
        with self._until(deadline), _network_errors("the connection"):
            left = deadline.timeout(self._clock)
            response = connections.urlopen(
                "GET" if request is None else "POST",
                path,
                body=None if request is None else msgspec.json.encode(request),  # bytes as base64
                headers={
                    "Content-Type": "application/json",
                    "Accept-Encoding": encoding,
                    "Grpc-Timeout": f"{round(left * GRPC_SHARE * 1000)}m",
                },
                timeout=Timeout(total=left, connect=CONNECT_SECONDS),
                retries=False,
                redirect=False,
                preload_content=False,
                decode_content=False,
            )
            with response:  # This closes the connection, unless the response was read to its end.
                raw = response.read(max_bytes + 1)
                if len(raw) > max_bytes:
                    raise EtcdError(GrpcCode.EXHAUSTED, TOO_LARGE)
                response.read(1)  # This read fails if the response is truncated.
        if response.status != 200:
            raise parse_error(response.status, raw)
        return raw

    def metrics(self, connections: Connections, deadline: Deadline) -> bytes:
        """The metrics have 171 kB, which take too long on a narrow link. With gzip they have 12."""
        raw = self.request(connections, deadline, "/metrics", encoding="gzip")
        return _unpacked(raw) if raw.startswith(GZIP_MAGIC) else raw

    def handshake(
        self, port: int, credential: Path, deadline: Deadline
    ) -> tuple[bytes, frozenset[bytes]]:
        """Return the server's unverified certificate, and the CAs that the server accepts."""
        context = tls.new_context(credential, self._trust)
        with self._until(deadline), _network_errors("the TLS handshake"):
            return tls.inspect(self._address, port, context)

    @contextmanager
    def _until(self, deadline: Deadline) -> Iterator[None]:
        token = tls.seconds_left.set(partial(deadline.timeout, self._clock))
        try:
            yield
        finally:
            tls.seconds_left.reset(token)


def _version_of(file: Path) -> tuple[int, int, int]:
    try:
        status = file.stat()
    except OSError as error:
        raise tls.unreadable(error) from error
    return status.st_ino, status.st_ctime_ns, status.st_size


def _unpacked(packed: bytes) -> bytes:
    """urllib3 limits the unpacked size only since its release 2.6."""
    unpacker = zlib.decompressobj(GZIP_FORMAT)
    try:
        raw = unpacker.decompress(packed, MAX_ANSWER_BYTES + 1)
    except zlib.error as error:
        raise EtcdError(GrpcCode.INTERNAL, f"the response is malformed: {error}") from error
    if len(raw) > MAX_ANSWER_BYTES:
        raise EtcdError(GrpcCode.EXHAUSTED, TOO_LARGE)
    if not unpacker.eof:
        raise EtcdError(GrpcCode.UNAVAILABLE, "the response is truncated")
    return raw


@contextmanager
def _network_errors(what: str) -> Iterator[None]:
    """Convert a network error into an EtcdError. The text has no address, because the caller knows
    the member's name. TLS 1.3 reports a rejected certificate in this way too, at the first read."""
    try:
        yield
    except NETWORK_ERRORS as error:
        cause = _first_cause(error)
        if isinstance(cause, TimeoutError):
            raise EtcdError(GrpcCode.DEADLINE, f"{what} timed out") from error
        reason = (cause.strerror or cause) if isinstance(cause, OSError) else "invalid response"
        text = f"{what} failed: {reason}"[:MAX_ERROR_WORDS]
        raise EtcdError(GrpcCode.UNAVAILABLE, text) from error


def _first_cause(error: BaseException) -> BaseException:
    """Return the socket's error, which urllib3 has wrapped in errors of its own."""
    while isinstance(error, HTTPError) and (inner := error.__cause__ or error.__context__):
        error = inner
    return error
