"""Opens connections to one etcd, and sends HTTP requests on them.

The invariants are those of keel.mesh.etcdclient.gateway.
"""

import socket
import ssl
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from ipaddress import IPv6Address
from pathlib import Path
from typing import Any

import msgspec

from keel.errors import EtcdError
from keel.mesh.etcd.errors import GrpcCode
from keel.mesh.etcdclient.answers import MAX_ERROR_WORDS, parse_error
from keel.mesh.etcdclient.handshake import CERTIFICATE_REQUEST, authorities
from keel.ports import Clock, Deadline
from keel.system.http_answer import TooLarge, connect, read_answer

Json = Mapping[str, Any]
MAX_ANSWER_BYTES = 4 << 20
CONNECT_SECONDS = 10.0
GZIP_MAGIC = b"\x1f\x8b"
GZIP_FORMAT = 16 + zlib.MAX_WBITS
GRPC_SHARE = 0.75
"""Grpc-Timeout's share of keel's deadline. The default deadline of 20 s gives 15 s, which is etcd's
own request timeout with keel's election timeout."""


class Transport:
    def __init__(self, address: IPv6Address, trust: Path, clock: Clock) -> None:
        self._address = address
        self._trust = trust
        self._clock = clock

    @contextmanager
    def connect(self, port: int, credential: Path, deadline: Deadline) -> Iterator[ssl.SSLSocket]:
        address = self._address.compressed
        context = self._context(credential)
        with (
            self.connect_plain(port, deadline) as plain,
            context.wrap_socket(plain, server_hostname=address.encode()) as secured,
        ):
            yield secured

    @contextmanager
    def connect_plain(self, port: int, deadline: Deadline) -> Iterator[socket.socket]:
        with _network_errors("the connection"):
            timeout = min(CONNECT_SECONDS, deadline.timeout(self._clock))
            with connect(self._address, port, timeout) as plain:
                yield plain

    def request(
        self,
        sock: socket.socket,
        deadline: Deadline,
        what: str,
        request: Json | None = None,
        *,
        max_bytes: int = MAX_ANSWER_BYTES,
        headers: tuple[str, ...] = (),
    ) -> bytes:
        body = "" if request is None else msgspec.json.encode(request).decode()  # bytes as base64
        left = deadline.timeout(self._clock)
        head = (
            f"{what} HTTP/1.0",  # with HTTP/1.1, long responses would be chunked
            "Connection: keep-alive",
            "Content-Type: application/json",
            f"Content-Length: {len(body)}",
            f"Grpc-Timeout: {round(left * GRPC_SHARE * 1000)}m",
            *headers,
        )
        sock.settimeout(left)
        sock.sendall("\r\n".join((*head, "", body)).encode("ascii"))
        status, raw = read_answer(sock, self._clock, deadline, max_bytes=max_bytes)
        if status != 200:
            raise parse_error(status, raw)
        return raw

    def metrics(self, sock: socket.socket, deadline: Deadline) -> bytes:
        """The metrics have 171 kB, which take too long on a narrow link. With gzip they have 12."""
        raw = self.request(sock, deadline, "GET /metrics", headers=("Accept-Encoding: gzip",))
        return _unpacked(raw) if raw.startswith(GZIP_MAGIC) else raw

    def _context(self, credential: Path) -> ssl.SSLContext:
        """Create a new TLS context for each call, because certificates change while keel runs."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.set_alpn_protocols(["http/1.1"])  # the peer port breaks HTTP/2 streams
        try:
            if self._trust.is_fifo() or credential.is_fifo():
                raise OSError("a file is a named pipe")  # OpenSSL would wait for a writer
            context.load_verify_locations(self._trust)
            context.load_cert_chain(credential)
        except OSError as error:  # this includes ssl.SSLError
            text = f"cannot load keel's certificate or trusted roots: {error.strerror or error}"
            raise EtcdError(GrpcCode.UNAUTHENTICATED, text) from error
        return context

    def handshake(
        self, port: int, credential: Path, deadline: Deadline
    ) -> tuple[bytes, frozenset[bytes]]:
        """Return the server's certificate, and the CAs that the server accepts. The certificate is
        not verified, because its root may not be trusted any more."""
        messages: dict[int, bytes] = {}

        def trace(*event: Any) -> None:
            *_, kind, message = event
            messages[kind] = message

        context = self._context(credential)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context._msg_callback = trace  # type: ignore[attr-defined]  # `ssl` has no public API
        with (
            _network_errors("the TLS handshake"),
            connect(self._address, port, deadline.timeout(self._clock)) as plain,
            context.wrap_socket(plain) as secured,
        ):
            leaf = secured.getpeercert(binary_form=True) or b""
        return leaf, authorities(messages.get(CERTIFICATE_REQUEST, b""))


def _unpacked(packed: bytes) -> bytes:
    unpacker = zlib.decompressobj(GZIP_FORMAT)
    try:
        raw = unpacker.decompress(packed, MAX_ANSWER_BYTES + 1)
    except zlib.error as error:
        raise EtcdError(GrpcCode.INTERNAL, f"the response is malformed: {error}") from error
    if len(raw) > MAX_ANSWER_BYTES:
        raise TooLarge
    if not unpacker.eof:
        raise ConnectionAbortedError("the response is truncated")
    return raw


@contextmanager
def _network_errors(what: str) -> Iterator[None]:
    """Convert a network error into an EtcdError. The text has no address, because the caller knows
    the member's name."""
    try:
        yield
    except TimeoutError as error:
        raise EtcdError(GrpcCode.DEADLINE, f"{what} timed out") from error
    except TooLarge as error:
        raise EtcdError(GrpcCode.EXHAUSTED, "the response is too large") from error
    except OSError as error:  # also a rejected certificate, which TLS 1.3 reports at the first read
        text = f"{what} failed: {error.strerror or error}"
        raise EtcdError(GrpcCode.UNAVAILABLE, text[:MAX_ERROR_WORDS]) from error
