"""The client's TLS: its context, its deadline, and what a handshake shows of the server."""

import ssl
from collections.abc import Callable
from contextvars import ContextVar
from ipaddress import IPv6Address
from pathlib import Path
from typing import Any

from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcdclient.handshake import CERTIFICATE_REQUEST, authorities
from keel.results.errors import EtcdError
from keel.system.http_answer import connect

seconds_left: ContextVar[Callable[[], float]] = ContextVar("seconds_left")
"""Returns the time that this thread's call has left, or raises TimeoutError."""


class _TimedSocket(ssl.SSLSocket):
    """urllib3 limits only single reads and writes, so a slow server could prolong a call."""

    def send(self, *arguments: Any, **options: Any) -> int:
        self.settimeout(seconds_left.get()())
        return super().send(*arguments, **options)

    def recv_into(self, *arguments: Any, **options: Any) -> int:
        self.settimeout(seconds_left.get()())
        return super().recv_into(*arguments, **options)

    def do_handshake(self, block: bool = False) -> None:
        self.settimeout(min(self.gettimeout() or 0.0, seconds_left.get()()))
        super().do_handshake(block)


def new_context(credential: Path, trust: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.sslsocket_class = _TimedSocket
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_alpn_protocols(["http/1.1"])  # the peer port breaks HTTP/2 streams
    try:
        if trust.is_fifo() or credential.is_fifo():
            raise OSError("a file is a named pipe")  # OpenSSL would wait for a writer
        context.load_verify_locations(trust)
        context.load_cert_chain(credential)
    except OSError as error:  # this includes ssl.SSLError
        raise unreadable(error) from error
    return context


def unreadable(error: OSError) -> EtcdError:
    text = f"cannot load keel's certificate or trusted roots: {error.strerror or error}"
    return EtcdError(GrpcCode.UNAUTHENTICATED, text)


def inspect(
    address: IPv6Address, port: int, context: ssl.SSLContext
) -> tuple[bytes, frozenset[bytes]]:
    """Return the server's certificate, and the CAs that the server accepts. The certificate is not
    verified, because its root may not be trusted any more."""
    messages: dict[int, bytes] = {}

    def trace(*event: Any) -> None:
        *_, kind, message = event
        messages[kind] = message

    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context._msg_callback = trace  # type: ignore[attr-defined]  # `ssl` has no public API
    with (
        connect(address, port, seconds_left.get()()) as plain,
        context.wrap_socket(plain) as secured,
    ):
        leaf = secured.getpeercert(binary_form=True) or b""
    return leaf, authorities(messages.get(CERTIFICATE_REQUEST, b""))
